// The frame around all pages: navigation, search, the choice of the tenant, and the preferences.

import type { FunctionComponent } from "preact";
import { useEffect, useErrorBoundary, useLayoutEffect, useRef, useState } from "preact/hooks";
import { ApiError, missingNodes } from "./api/http";
import { ActionDialog } from "./components/Action";
import { DevelopmentActions, DevelopmentBanner } from "./components/Development";
import { Icon, type IconName } from "./components/Icon";
import { ErrorNotice, Heading, Loaded, Notice, submitted, type PageProps } from "./components/layout";
import { SignIn } from "./components/SignIn";
import { formatNumber, tenantName } from "./format";
import { Shortcuts } from "./keyboard";
import { AggregatePage, EventsPage } from "./pages/Aggregates";
import { ApplicationPage } from "./pages/Application";
import { BatchesPage, BatchPage } from "./pages/Batches";
import { ConsequencesPage, SendPage } from "./pages/Commands";
import { BlockedKeyPage, DeadLettersPage, GroupPage } from "./pages/DeadLetters";
import { EffectPage, EffectsPage } from "./pages/Effects";
import { ErasuresPage } from "./pages/Erasures";
import { NodesPage } from "./pages/Nodes";
import { check, OverviewPage } from "./pages/Overview";
import { SagaPage } from "./pages/Saga";
import { SagasPage } from "./pages/Sagas";
import { SchedulesPage } from "./pages/Schedules";
import { SearchPage } from "./pages/Search";
import { SelectionPage } from "./pages/Selection";
import { VersionsPage } from "./pages/Versions";
import { ViewPage, ViewsPage } from "./pages/Views";
import { useResource } from "./resource";
import { href, navigate, useRoute, type Route } from "./route";
import { loadSession, seenTenants, SessionContext, useSession, type Session } from "./session";
import { SEVERITIES, total, useFindings, useReport } from "./severity";
import { actAs, refresh, theme, timeZone, token, useStore, type Store } from "./store";

const SESSION_EVERY_MS = 15_000;
/** How often other pages than the overview repeat its checks, for the counts in the menu. */
const COUNTS_EVERY_MS = 15_000;

interface Section {
  label: string;
  icon: IconName;
  isShown: (session: Session) => boolean;
  /** The first one is the list; the others show one thing of it. */
  pages: Record<string, FunctionComponent<PageProps>>;
}

const needs = (verb: string) => (session: Session) => session.may(verb);

const SECTIONS: Section[] = [
  { label: "Overview", icon: "overview", isShown: () => true, pages: { "": OverviewPage } },
  { label: "Sagas", icon: "sagas", isShown: needs("saga.list"), pages: { sagas: SagasPage, saga: SagaPage } },
  {
    label: "Effects",
    icon: "effects",
    isShown: needs("effect.list"),
    pages: { effects: EffectsPage, effect: EffectPage },
  },
  { label: "Schedules", icon: "schedules", isShown: needs("schedule.list"), pages: { schedules: SchedulesPage } },
  {
    label: "Views",
    icon: "views",
    isShown: ({ me, may }) => may("view.list") || me.views.length > 0,
    pages: { views: ViewsPage, view: ViewPage },
  },
  {
    label: "Events",
    icon: "events",
    isShown: needs("event.show"),
    pages: { events: EventsPage, aggregate: AggregatePage, consequences: ConsequencesPage, erasures: ErasuresPage },
  },
  {
    label: "Dead letters",
    icon: "deadLetters",
    isShown: needs("dlq.list"),
    pages: { "dead-letters": DeadLettersPage, group: GroupPage, key: BlockedKeyPage, selection: SelectionPage },
  },
  {
    label: "Batches",
    icon: "batches",
    isShown: ({ may }) => may("saga.list") || may("effect.list"),
    pages: { batches: BatchesPage, batch: BatchPage },
  },
  { label: "Nodes", icon: "nodes", isShown: needs("node.list"), pages: { nodes: NodesPage } },
  {
    label: "Application",
    icon: "application",
    isShown: needs("openapi"),
    pages: { application: ApplicationPage, versions: VersionsPage },
  },
  {
    label: "Send a command",
    icon: "send",
    isShown: ({ me }) => me.development && !me.read_only && me.commands.length > 0,
    pages: { send: SendPage },
  },
  { label: "Search", icon: "search", isShown: () => false, pages: { search: SearchPage } },
];

const sectionOf = (page: string) => SECTIONS.find(({ pages }) => Object.hasOwn(pages, page));
const listOf = (section?: Section) => Object.keys(section?.pages ?? {})[0] ?? "";

function Preference({ label, store, options }: { label: string; store: Store<string>; options: string[][] }) {
  return (
    <label>
      {label}
      <select value={useStore(store)} onChange={(event) => store.set(event.currentTarget.value)}>
        {options.map(([value, text]) => (
          <option key={value} value={value}>
            {text ?? value}
          </option>
        ))}
      </select>
    </label>
  );
}

function TenantChoice({ route }: { route: Route }) {
  const { me, tenant } = useSession();
  const choose = (text = "") => {
    const [list, chosen] = [listOf(sectionOf(route.page)), text.trim()];
    // One thing belongs to one tenant. So its page changes to the list.
    const stays = route.page === list || route.page === "view";
    const tenant = chosen === "" ? undefined : chosen === "_" ? "" : chosen;
    navigate(stays ? route.page : list, { ...(stays && route.parameters), tenant, pages: undefined });
  };
  const current = tenant === undefined ? "" : tenantName(tenant);
  return (
    <form onSubmit={(event) => choose(submitted(event).tenant)}>
      <label>
        Tenant
        <input
          key={current}
          name="tenant"
          list="tenants"
          size={12}
          defaultValue={current}
          placeholder={me.tenants ? "" : "all"}
          autocomplete="off"
          onChange={(event) => choose(event.currentTarget.value)}
        />
      </label>
      <datalist id="tenants">
        {(me.tenants ?? [...new Set(["", ...seenTenants])]).slice(0, 1_000).map((tenant) => (
          <option key={tenant} value={tenantName(tenant)} />
        ))}
      </datalist>
    </form>
  );
}

function BackgroundChecks() {
  const session = useSession();
  useReport(useResource([session.tenant, session.me.verbs], () => check(session), COUNTS_EVERY_MS).data?.findings);
  return null;
}

/** The overview counts problems. Each other section counts its things that have one. */
function MenuItem({ section, isCurrent, onChoose }: { section: Section; isCurrent: boolean; onChoose: () => void }) {
  const page = listOf(section);
  const findings = useFindings();
  const counted = total(
    page === ""
      ? findings.map((finding) => ({ ...finding, count: 1 }))
      : findings.filter(({ link }) => sectionOf(link[0]) === section),
  );
  return (
    <li>
      <a
        href={href(page)}
        aria-current={isCurrent ? "page" : undefined}
        aria-describedby={counted && `count-${page}`}
        onClick={onChoose}
      >
        <Icon name={section.icon} />
        {section.label}
      </a>
      {counted && (
        <span id={`count-${page}`} class={`count measured ${counted.tone}`}>
          <Icon name={counted.tone} />
          <span class="spoken">{SEVERITIES[counted.tone]}: </span>
          {formatNumber(counted.count)}
        </span>
      )}
    </li>
  );
}

/** On a phone, the button opens the menu and the choice of the tenant. */
function Header({ route }: { route: Route }) {
  const session = useSession();
  const { me } = session;
  const worst = total(useFindings());

  const [isOpen, setOpen] = useState(false);
  useEffect(() => setOpen(false), [route.page, session.tenant]);
  const state = isOpen ? "open" : "closed";
  return (
    <>
      <header class={state}>
        <button class="menu" aria-label="Menu" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
          <Icon name="menu" />
          {worst && <span class={`dot measured ${worst.tone}`} />}
        </button>
        <div class="brand">
          <a class="application" href={href("")}>
            {me.application}
          </a>
          {me.development && <span class="tag">dev</span>}
          {me.read_only && <span class="tag">read-only</span>}
        </div>
        <form role="search" onSubmit={(event) => navigate("search", { q: submitted(event).q })}>
          <Icon name="search" />
          <input
            id="search"
            name="q"
            type="search"
            required
            aria-label="Search for any id"
            placeholder="Search for any id"
          />
        </form>
        <div class="account">
          <TenantChoice route={route} />
          {me.caller && <bdi class="quiet">{me.caller}</bdi>}
          {token.value && <button onClick={() => token.set("")}>Sign out</button>}
        </div>
      </header>
      <nav class={`sections ${state}`} aria-label="Sections">
        <ul>
          {SECTIONS.filter((section) => section.isShown(session)).map((section) => (
            <MenuItem
              key={section.label}
              section={section}
              isCurrent={section === sectionOf(route.page)}
              onChoose={() => setOpen(false)}
            />
          ))}
          <li>
            <DevelopmentActions session={session} />
          </li>
        </ul>
      </nav>
      {route.page !== "" && <BackgroundChecks />}
    </>
  );
}

function MissingNodes() {
  const names = useStore(missingNodes);
  useEffect(() => () => missingNodes.set([]), []);
  if (names.length === 0) return null;
  return <ErrorNotice error={new Error(`This page is incomplete. No response from: ${names.join(", ")}.`)} />;
}

function Page({ route }: { route: Route }) {
  const { me, tenant } = useSession();
  const [error] = useErrorBoundary() as [Error | undefined, unknown];
  if (error) return <ErrorNotice error={new Error(`This page cannot be shown: ${error.message}`)} />;
  if (me.tenants && tenant !== undefined && !me.tenants.includes(tenant)) {
    return <Notice tone="warning">You have no grant for the tenant {tenantName(tenant)}. Choose another one.</Notice>;
  }
  const Shown = sectionOf(route.page)?.pages[route.page];
  if (!Shown) return <Heading title="There is no such page" />;
  return (
    <>
      <MissingNodes />
      <Shown parameters={route.parameters} />
    </>
  );
}

export function App() {
  const [route, chosenTheme, currentToken] = [useRoute(), useStore(theme), useStore(token)];
  const { tenant } = route.parameters;
  const user = useStore(actAs);
  const session = useResource([tenant, currentToken, user], () => loadSession(tenant), SESSION_EVERY_MS);
  const main = useRef<HTMLElement>(null);
  useLayoutEffect(() => {
    document.documentElement.dataset.theme = chosenTheme;
  }, [chosenTheme]);
  // Filters and tabs are no new place: they keep the focus.
  const { id, q, seq, view, command, saga, type, at } = route.parameters;
  const place = JSON.stringify([route.page, tenant, id, q, seq, view, command, id && [saga, type, at]]);
  const firstPlace = useRef(place);
  // An effect after the paint would take the focus from a field in which the user has begun to type.
  useLayoutEffect(() => {
    if (place === firstPlace.current) return;
    firstPlace.current = "";
    // After a link, the keyboard and screen readers continue on the new page.
    main.current?.focus({ preventScroll: true });
    scrollTo(0, 0);
  }, [place]);
  const status = session.error instanceof ApiError ? session.error.status : undefined;
  const current = status === 401 ? undefined : session.data;
  return (
    <SessionContext.Provider value={current}>
      <button class="skip" onClick={() => main.current?.focus()}>
        Skip to the content
      </button>
      {current && <Header route={route} />}
      <main ref={main} tabIndex={-1} class={current ? "" : "alone"}>
        <DevelopmentBanner session={current} />
        {current ? (
          <Page key={place + currentToken} route={route} />
        ) : status === 401 ? (
          <>
            <h1>Sign in to Cloudlysis</h1>
            {currentToken && session.error && <ErrorNotice error={session.error} />}
            <SignIn />
          </>
        ) : (
          <Loaded of={session}>{() => null}</Loaded>
        )}
        {!current && status === 400 && <a href="#/">Go to the overview</a>}
      </main>
      <footer>
        <Preference
          label="Times"
          store={timeZone}
          options={[
            ["local", `local (${new Intl.DateTimeFormat().resolvedOptions().timeZone})`],
            ["utc", "UTC"],
          ]}
        />
        <Preference label="Theme" store={theme} options={[["system"], ["light"], ["dark"]]} />
        <Preference label="Refresh" store={refresh} options={[["on"], ["off"]]} />
        <Shortcuts />
      </footer>
      <ActionDialog />
    </SessionContext.Provider>
  );
}
