// The time of the application. In `dev` it can be ahead of the browser.

export const clock = {
  aheadMs: 0,
  now: (): number => Date.now() + clock.aheadMs,
};
