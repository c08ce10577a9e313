/**
 * The index workload of a chaos node, on a model and on a store. Many keys compete for few emails, so
 * a duplicate would soon be overwritten. Transactions therefore look for one all the time.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import { trackProgress } from "./progress.mjs";

const KEYS = Array.from({ length: 24 }, (_, at) => `person-${at}`);
const EMAILS = Array.from({ length: 12 }, (_, at) => `${at}@example.com`);
const TEAMS = ["blue", "green", "red"];
const INDEXES = {
  email: { fields: ["email"], unique: true },
  team: ["team"],
  teamAndEmail: ["team", "email"],
};
const TTL_MS = 500;
/** A race begins when the clock reaches a multiple of this, so that processes take part together. */
const RACE_MS = 200;
const POLL_MS = 200;

const pick = (items) => items[Math.floor(Math.random() * items.length)];
const policyOf = (maxKeysPerShard) => ({ minShards: 2, maxShards: 5, maxKeysPerShard });
/** Under this policy the store's shards share a group, and the run moves one out and in. */
const SHARING = { kind: "automatic", minShards: 2, maxShards: 5 };

const MODEL = {
  initial: () => ({ team: TEAMS[0] }),
  commands: {
    set(person, { ttl, ...fields }, context) {
      Object.assign(person, fields);
      context.endsAt = ttl && context.now + ttl;
    },
    draw(person, share) {
      if (Math.random() < share) person.email = pick(EMAILS);
    },
    drawLater(_person, _, context) {
      context.alarms = { draw: context.now + 50 };
    },
    remove: (_person, _, context) => context.delete(),
  },
  queries: { get: (person) => person },
  alarm(person) {
    person.email = pick(EMAILS);
  },
};

export class IndexWork {
  static async open({ defineModel, openStore }, kv, isClient) {
    const declared = isClient ? {} : { indexes: INDEXES };
    const people = await kv.openKeyspace("people", defineModel({ ...MODEL, ...declared }), {
      policy: policyOf(1),
    });
    return new IndexWork(
      kv,
      people,
      await openStore({ kv, name: "users", policy: SHARING, ...declared }),
    );
  }

  constructor(kv, people, store) {
    this.kv = kv;
    this.people = people;
    this.store = store;
    this.loops = [];
    this.isRunning = false;
    this.isSplitting = true;
    this.counts = { done: 0, violations: 0, failed: 0 };
  }

  start() {
    if (this.isRunning) return;
    this.isRunning = true;
    const { people, store } = this;
    const writes = [
      () => people.command(pick(KEYS), { set: someFields() }),
      () => people.command(pick(KEYS), { set: { ...someFields(), ttl: TTL_MS } }),
      () => people.command(pick(KEYS), "remove"),
      () => people.command(pick(KEYS), "remove"),
      () => people.command(pick(KEYS), "drawLater"),
      () => store.set(pick(KEYS), someFields()),
      () => store.set(pick(KEYS), someFields(), { ttl: TTL_MS }),
      () => store.delete(pick(KEYS)),
      () => store.delete(pick(KEYS)),
    ];
    this.loops.push(
      this.repeat("the writer of indexed values", 40, () => pick(writes)()),
      this.repeat("the racer for a term", 0, () => this.race()),
      this.repeat("the swapper of terms", 300, () => this.swap()),
      this.repeat("the bulk writer", 2_000, () => people.commandOnAllKeys({ draw: 0.1 })),
      this.repeat("the auditor of terms", 500, () => this.audit()),
    );
  }

  /** Resolves to the counts of outcomes so far. */
  async stop() {
    this.isRunning = false;
    await Promise.all(this.loops.splice(0));
    return this.counts;
  }

  /** An error without a code ends the process, which fails the run. */
  async repeat(name, pauseMs, work) {
    const progress = trackProgress(name);
    while (this.isRunning) {
      try {
        await work();
        this.counts.done++;
        progress.completed();
      } catch (error) {
        const isRefused = error.code === "UNIQUE_VIOLATION" || error.failures?.length > 0;
        if (error.code === undefined) throw error;
        if (isRefused) progress.completed();
        this.counts[isRefused ? "violations" : "failed"]++;
      }
      await sleep(Math.random() * pauseMs);
    }
    progress.end();
  }

  async race() {
    await sleep(RACE_MS - (Date.now() % RACE_MS));
    const round = Math.round(Date.now() / RACE_MS);
    // No key has had this email, so only the checks of the competing writes keep it unique.
    const fields = { email: `${round}@example.org`, team: pick(TEAMS) };
    if (round % 2 === 0) await this.people.command(pick(KEYS), { set: fields });
    else await this.store.set(pick(KEYS), fields);
  }

  async swap() {
    const keys = [...new Set([pick(KEYS), pick(KEYS)])];
    const swapping = this.kv.transaction(async (tx) => {
      const values = await Promise.all(keys.map((key) => tx.query("people", key, "get")));
      for (const key of keys)
        await tx.command("people", key, { set: { email: values.pop()?.email } });
    });
    await swapping.catch((error) => {
      throw error.code === "UNIQUE_VIOLATION" ? new Error(`${keys} could not swap`) : error;
    });
  }

  async audit() {
    const name = pick(["people", "users"]);
    const operation = this.kv.atomic();
    for (const key of KEYS) operation.query(name, key, "get");
    const [problem] = duplicatesIn(name, await operation.commit());
    if (problem !== undefined) throw new Error(problem);
  }

  /** Returns the differences between the indexes and a scan. No process may be writing. */
  async compare(limit) {
    const end = performance.now() + limit;
    const problems = [];
    for (const [name, handle] of Object.entries({ people: this.people, users: this.store })) {
      let found;
      // Expiries, alarms and the writes of killed processes may still take effect.
      while (found === undefined) {
        if (performance.now() > end) return [`${name} could not be compared`];
        await sleep(POLL_MS);
        found = await this.compareOnce(name, handle).catch((error) => {
          if (error.action !== "retry") throw error;
        });
      }
      problems.push(...found);
    }
    return problems;
  }

  /** Resolves to `undefined` if a value has changed meanwhile. */
  async compareOnce(name, handle) {
    const scan = () => Promise.all(KEYS.map((key) => this.kv.query(name, key, "get")));
    const values = await scan();
    const problems = duplicatesIn(name, values);
    const expect = (what, actual, expected) => {
      if (!isDeepStrictEqual(actual, expected))
        problems.push(
          `${what} of ${name} is ${JSON.stringify(actual)}, not ${JSON.stringify(expected)}`,
        );
    };
    for (const [index, declared] of Object.entries(INDEXES)) {
      const expected = sortedBy(declared.fields ?? declared, values);
      const { entries } = await handle.index(index).list();
      expect(
        `the index ${index}`,
        entries.map(({ key }) => key),
        expected,
      );
      expect(`the count of ${index}`, await handle.index(index).count(), expected.length);
    }
    for (const email of EMAILS) {
      const holder = KEYS[values.findIndex((value) => value?.email === email)];
      expect(`the holder of ${email}`, (await handle.index("email").get(email))?.key, holder);
    }
    return isDeepStrictEqual(values, await scan()) ? problems : undefined;
  }

  /** Alternates between splitting and merging. Resolves to the current numbers of shards. */
  async reshard() {
    this.isSplitting = !this.isSplitting;
    const counts = [];
    for (const name of ["people", "users"]) {
      counts.push((await this.kv.shards(name)).length);
      const resting = name === "users" ? SHARING : policyOf(1_000);
      await this.kv.setKeyspacePolicy(name, this.isSplitting ? policyOf(1) : resting);
    }
    return counts.join(" and ");
  }
}

function someFields() {
  return { email: pick(EMAILS), team: pick(TEAMS) };
}

function duplicatesIn(name, values) {
  return values.flatMap((value, at) => {
    const first = values.findIndex((it) => it?.email === value?.email);
    const isRepeated = value?.email !== undefined && first < at;
    return isRepeated ? [`${KEYS[first]} and ${KEYS[at]} of ${name} both have ${value.email}`] : [];
  });
}

/** The keys that have all the fields, in the order of an index on them. */
function sortedBy(fields, values) {
  const rows = KEYS.map((key, at) => [...fields.map((field) => values[at]?.[field]), key]);
  const complete = rows.filter((row) => !row.includes(undefined));
  return complete
    .map((row) => row.join(" "))
    .sort()
    .map((row) => row.split(" ").at(-1));
}
