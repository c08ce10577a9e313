/** The express-session store, with one Express application per node. */
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { promisify } from "node:util";
import express from "express";
import session, { type SessionData } from "express-session";
import { afterEach, expect, it, onTestFinished, vi } from "vitest";
import {
  openSessionStore,
  type SessionStore,
  type SessionStoreOptions,
} from "../../../ts/adapters/express-session.ts";
import type { TestCluster } from "../../../ts/tools/testing/index.ts";
import { expectCode } from "../node/support/errors.ts";
import { onSharedCluster } from "../node/support/shared-cluster.ts";

/** A session with arbitrary fields. */
type Data = SessionData & Record<string, unknown>;

const DAY_MS = 86_400_000;

let cluster: TestCluster;
let keyspace: string;
const closing: (() => void)[] = [];

onSharedCluster((shared, name) => {
  [cluster, keyspace] = [shared, name];
});

afterEach(() => {
  for (const close of closing.splice(0)) close();
});

/** A request that blocks in its handler until it is resumed. */
interface BlockedRequest {
  readonly begun: Promise<unknown>;
  resume(): void;
}

class App {
  readonly store: SessionStore;
  url = "";
  private readonly held = new Map<string, { begin(): void; readonly end: Promise<unknown> }>();

  constructor(store: SessionStore) {
    this.store = store;
  }

  async listen(options: Partial<session.SessionOptions>): Promise<this> {
    const app = express();
    const { store } = this;
    app.use(
      session({ ...{ store, secret: "s", resave: false, saveUninitialized: false }, ...options }),
    );
    app.get("/set/:name/:value", async ({ params, query, session }, response) => {
      const held = this.held.get(`${query.held}`);
      held?.begin();
      await held?.end;
      (session as unknown as Data)[params.name] = params.value;
      response.json(session);
    });
    app.get("/remove/:name", ({ params, session }, response) => {
      delete (session as unknown as Data)[params.name];
      response.json(session);
    });
    app.get("/logout", ({ session }, response, next) => {
      session.destroy((error) => (error ? next(error) : response.json(null)));
    });
    app.get("/login", ({ session }, response, next) => {
      session.regenerate((error) => (error ? next(error) : response.json(null)));
    });
    app.get("/remember", ({ session }, response) => {
      session.cookie.maxAge = 30 * DAY_MS;
      response.json(session);
    });
    app.get("/forget", ({ session }, response) => {
      Object.assign(session.cookie, { expires: false });
      response.json(session);
    });
    app.get("/twice", ({ session }, response) => {
      Object.assign(session, { first: 1 });
      session.save();
      Object.assign(session, { second: 2 });
      response.json(session);
    });
    app.get("/", ({ session }, response) => void response.json(session));
    const server = app.listen(0, "127.0.0.1");
    closing.push(() => server.close().closeAllConnections());
    await once(server, "listening");
    this.url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
    return this;
  }

  hold(name: string): BlockedRequest {
    let [begin, resume] = [() => {}, () => {}];
    const begun = new Promise<void>((resolve) => (begin = resolve));
    const end = new Promise<void>((resolve) => (resume = resolve));
    this.held.set(name, { begin, end });
    return { begun, resume };
  }
}

/** A client that sends its cookie to any of the applications. */
class Browser {
  cookie = "";

  async open({ url }: App, path: string): Promise<Record<string, unknown>> {
    const response = await fetch(url + path, { headers: { cookie: this.cookie } });
    expect(response.status, path).toBe(200);
    const [cookie] = response.headers.getSetCookie();
    if (cookie !== undefined) this.cookie = cookie.split(";")[0] as string;
    const { cookie: _, ...fields } = ((await response.json()) ?? {}) as Record<string, unknown>;
    return fields;
  }
}

async function start(
  options: SessionStoreOptions = {},
  sessionOptions: Partial<session.SessionOptions> = {},
): Promise<[App, App, App]> {
  const apps = cluster.nodes.map(async ({ kv }) => {
    const store = await openSessionStore(keyspace, { kv, ...options });
    return new App(store).listen(sessionOptions);
  });
  return (await Promise.all(apps)) as [App, App, App];
}

it("merges changes from concurrent requests of one browser", async () => {
  const [a, b, c] = await start();
  const browser = new Browser();
  await browser.open(a, "/set/user/ada");
  await browser.open(a, "/set/old/1");
  const held = a.hold("first");
  const first = browser.open(a, "/set/cart/lamp?held=first");
  await held.begun;
  // These begin later and end earlier.
  await Promise.all([
    browser.open(b, "/set/theme/dark"),
    browser.open(c, "/set/user/bob"),
    browser.open(c, "/remove/old"),
  ]);
  held.resume();
  await first;
  expect(await browser.open(b, "/")).toEqual({ user: "bob", cart: "lamp", theme: "dark" });
  expect(await browser.open(b, "/twice")).toMatchObject({ first: 1, second: 2 });
  expect(await browser.open(c, "/")).toMatchObject({ user: "bob", first: 1, second: 2 });
  expect(await new Browser().open(c, "/twice")).toEqual({ first: 1, second: 2 });
});

it("does not let a late request revive a session after logout", async () => {
  const [a, b] = await start();
  const browser = new Browser();
  await browser.open(a, "/set/user/ada");
  const { cookie } = browser;
  const held = a.hold("late");
  const late = browser.open(a, "/set/cart/lamp?held=late");
  await held.begun;
  await browser.open(b, "/logout");
  held.resume();
  await late;
  browser.cookie = cookie;
  expect(await browser.open(a, "/")).toEqual({});
  expect(await promisify(a.store.length.bind(a.store))()).toBe(0);
});

it("regenerates the session id on login and destroys the old session", async () => {
  const [a, b] = await start({}, { saveUninitialized: true, resave: true });
  const browser = new Browser();
  await browser.open(a, "/set/user/eve");
  const { cookie } = browser;
  await browser.open(b, "/login");
  expect(browser.cookie).not.toBe(cookie);
  expect(await browser.open(a, "/set/user/ada")).toEqual({ user: "ada" });
  browser.cookie = cookie;
  expect(await browser.open(b, "/")).toEqual({});
});

it("keeps serving when one of three nodes closes", async () => {
  const apps = await start();
  const browser = new Browser();
  await browser.open(apps[0], "/set/user/ada");
  const leader = await cluster.leaderOf(`${keyspace}_0`);
  await leader.close();
  await cluster.settled();
  const [one, two] = apps.filter((_, at) => cluster.nodes[at] !== leader) as typeof apps;
  expect(await browser.open(one, "/set/cart/lamp")).toEqual({ user: "ada", cart: "lamp" });
  expect(await browser.open(two, "/")).toEqual({ user: "ada", cart: "lamp" });
  const closed = apps.find((_, at) => cluster.nodes[at] === leader) as App;
  expect((await fetch(closed.url, { headers: { cookie: browser.cookie } })).status).toBe(500);
});

it("expires sessions with their cookies or after the ttl", async () => {
  const [a, b] = await start({ ttl: 3600 });
  const [short, touched, long] = [new Browser(), new Browser(), new Browser()];
  for (const browser of [short, touched, long]) await browser.open(a, "/set/user/ada");
  const held = a.hold("slow");
  const slow = long.open(a, "/set/theme/dark?held=slow");
  await held.begun;
  await long.open(b, "/remember");
  held.resume();
  await slow;

  cluster.advanceTime(1_800_000);
  expect(await touched.open(b, "/")).toEqual({ user: "ada" });
  cluster.advanceTime(1_800_000);
  expect(await short.open(a, "/")).toEqual({});
  expect(await touched.open(a, "/")).toEqual({ user: "ada" });
  cluster.advanceTime(29 * DAY_MS);
  expect(await touched.open(a, "/")).toEqual({});
  expect(await long.open(a, "/")).toEqual({ user: "ada", theme: "dark" });
});

it("hides its session metadata from applications and other stores", async () => {
  const [{ store }] = await start();
  const { kv } = cluster.nodes[0] as TestCluster["nodes"][0];
  const other = await openSessionStore("others", { kv });
  const cookie = {
    originalMaxAge: 60_000,
    path: "/",
    sameSite: undefined,
    expires: new Date(2e12),
  };
  await promisify(store.set.bind(store))("id", Object.freeze({ cookie, user: "ada" }) as never);
  const found = (await promisify(store.get.bind(store))("id")) as Data;
  expect(Reflect.ownKeys(found).sort()).toEqual(["cookie", "user"]);
  expect(await promisify(other.set.bind(other))("id", found)).toBeUndefined();
  expect(await other.sessions.get("id")).toStrictEqual({
    cookie: { originalMaxAge: 60_000, path: "/" },
    user: "ada",
  });
});

it("supports store calls outside a request", async () => {
  const [{ store }] = await start({ disableTouch: true });
  const [get, set] = [promisify(store.get.bind(store)), promisify(store.set.bind(store))];
  const data = { cookie: { originalMaxAge: null }, user: "ada", at: new Date(0), no: () => 1 };
  await set("id-1", data as unknown as Data);
  const found = (await get("id-1")) as Data;
  expect(found).toEqual({
    cookie: { originalMaxAge: null, expires: null },
    ...{ user: "ada", at: "1970-01-01T00:00:00.000Z" },
  });
  await set("id-1", { ...data, user: "bob", at: undefined } as unknown as Data);
  expect(await store.sessions.get("id-1")).toMatchObject({ user: "bob" });
  expect(await store.sessions.get("id-1")).not.toHaveProperty("at");
  expect(await promisify(store.all.bind(store))()).toEqual([
    { id: "id-1", user: "bob", cookie: { originalMaxAge: null, expires: null } },
  ]);
  // This copy still has `at` and changes a different field.
  found.theme = "dark";
  await set("id-1", found);
  expect(await store.sessions.get("id-1")).toMatchObject({ user: "bob", theme: "dark" });

  cluster.advanceTime(DAY_MS - 60_000);
  await promisify(store.touch.bind(store))("id-1", found);
  cluster.advanceTime(60_000);
  expect(await get("id-1")).toBeNull();

  await set("id-2", data as unknown as Data);
  const loop: Record<string, unknown> = { cookie: data.cookie };
  loop.loop = loop;
  await expect(set("id-2", loop as unknown as Data)).rejects.toThrow("circular");
  await promisify(store.clear.bind(store))();
  await set("id-2", data as unknown as Data);
  expect(await get("id-2")).toBeNull();

  const { kv } = cluster.nodes[0] as TestCluster["nodes"][0];
  for (const wrong of [{ ttl: 0 }, { ttl: "1d" }, { tll: 1 }, { lifetime: 1 }]) {
    await expectCode(
      () => openSessionStore(keyspace, { kv, ...wrong } as object),
      "INVALID_OPTION",
    );
  }
});

it("calls a throwing callback once and surfaces its exception", async () => {
  const [{ store }] = await start({});
  const error = new Error("of the program");
  const callback = vi.fn(() => {
    throw error;
  });
  const caught = new Promise((resolve) => process.setUncaughtExceptionCaptureCallback(resolve));
  onTestFinished(() => process.setUncaughtExceptionCaptureCallback(null));
  store.get("id", callback);
  expect(await caught).toBe(error);
  expect(callback.mock.calls).toEqual([[null, null]]);
});

it("reports an error for a session that JSON cannot serialize", async () => {
  const [{ store }] = await start({});
  await store.sessions.create("id", { visits: 1n });
  await expect(promisify(store.get.bind(store))("id")).rejects.toThrow("BigInt");
});

it("keeps a session with a browser-session cookie", async () => {
  const [a, b] = await start({}, { cookie: { maxAge: DAY_MS } });
  const browser = new Browser();
  await browser.open(a, "/set/user/ada");
  await browser.open(a, "/forget");
  await browser.open(a, "/twice");
  expect(await browser.open(b, "/")).toMatchObject({ user: "ada" });
});

it("expires an imported session with its cookie and renews it for the full maxAge", async () => {
  const [{ store }] = await start();
  const [get, set] = [promisify(store.get.bind(store)), promisify(store.set.bind(store))];
  const cookie = { originalMaxAge: DAY_MS, expires: new Date(Date.now() + 600_000) };
  for (const id of ["left", "used"]) await set(id, { cookie, user: "ada" } as unknown as Data);
  await promisify(store.touch.bind(store))("used", (await get("used")) as Data);
  cluster.advanceTime(DAY_MS / 2);
  expect([await get("left"), await get("used")]).toMatchObject([null, { user: "ada" }]);
});

it("derives the TTL from expires when the cookie has no maxAge", async () => {
  const [{ store }] = await start();
  const [get, set] = [promisify(store.get.bind(store)), promisify(store.set.bind(store))];
  const cookie = { originalMaxAge: null, expires: new Date(Date.now() + 30 * DAY_MS) };
  await set("id", { cookie, user: "ada" } as unknown as Data);
  await promisify(store.touch.bind(store))("id", (await get("id")) as Data);
  cluster.advanceTime(2 * DAY_MS);
  expect(await get("id")).toMatchObject({ user: "ada" });
});

it("keeps a session whose cookie expires in the far future", async () => {
  const [a, b] = await start({}, { cookie: { maxAge: Date.UTC(9999, 11, 31) - Date.now() } });
  const browser = new Browser();
  await browser.open(a, "/set/user/ada");
  expect(await browser.open(b, "/")).toEqual({ user: "ada" });
});

it("stores a loaded session whole under another id, and still merges under its own", async () => {
  const [{ store }] = await start();
  const [get, set] = [promisify(store.get.bind(store)), promisify(store.set.bind(store))];
  for (const user of ["ada", "bob"]) await set(user, { cookie: {}, user } as unknown as Data);
  const loaded = (await get("ada")) as Data;
  await store.sessions.update("ada", { theme: "dark" });
  for (const id of ["new", "bob", "ada"]) {
    await set(id, loaded);
    expect(await get(id)).toMatchObject({ user: "ada" });
  }
  expect(await get("ada")).toMatchObject({ theme: "dark" });
});

it("keeps the later of two sessions that no request has loaded", async () => {
  const [{ store }] = await start();
  const set = (fields: object) =>
    promisify(store.set.bind(store))("id", { cookie: {}, ...fields } as unknown as Data);
  await set({ role: "user" });
  await Promise.all([set({ role: "admin", since: 1 }), set({ role: "user" })]);
  expect(await store.sessions.get("id")).toEqual({ cookie: expect.anything(), role: "user" });
});
