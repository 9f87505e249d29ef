// Values that several components share, and what the browser keeps: the preferences and the token.

import { useEffect, useReducer } from "preact/hooks";

export class Store<T> {
  private readonly listeners = new Set<() => void>();

  constructor(public value: T) {}

  set(value: T) {
    this.value = value;
    this.listeners.forEach((listener) => listener());
  }

  subscribe(listener: () => void): () => void {
    this.listeners.add(listener);
    return () => this.listeners.delete(listener);
  }
}

/** The value of a store. The component is rendered again when it changes. */
export function useStore<T>(store: Store<T>): T {
  const [, render] = useReducer<number, void>((count) => count + 1, 0);
  const { value } = store;
  useEffect(() => {
    if (store.value !== value) render();
    return store.subscribe(render);
  }, [store, value]);
  return value;
}

/** A store that survives a reload, if the browser allows storage. Each path has its own, as each has its own gateway. */
function saved(storage: () => Storage, name: string, initial: string): Store<string> {
  const store = new Store(initial);
  try {
    const key = `cloudlysis.${name}:${location.pathname}`;
    store.value = storage().getItem(key) ?? initial;
    store.subscribe(() => storage().setItem(key, store.value));
  } catch {
    // The value then lasts as long as the page.
  }
  return store;
}

export const theme = saved(() => localStorage, "theme", "system");
export const timeZone = saved(() => localStorage, "time-zone", "local");
export const refresh = saved(() => localStorage, "refresh", "on");
/** The token is kept only as long as the tab. */
export const token = saved(() => sessionStorage, "token", "");
/** It is increased after a change, so that everything on the page is loaded again. */
export const changes = new Store(0);
/** In `dev`: whom the developer acts as. */
export const actAs = saved(() => sessionStorage, "act-as", "");
