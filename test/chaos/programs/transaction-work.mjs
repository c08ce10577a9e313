/**
 * The transaction workloads of a chaos node: transfers between accounts, and appends to lists.
 *
 * A line of its history file is `["call", id, time, request]`, `["ok", id, time, result]`,
 * `["failed", id, time, code]` (not applied) or `["unknown", id, time, code]`.
 */
import { openSync, writeSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { trackProgress } from "./progress.mjs";

const KEYSPACES = ["moving", "still"];
const ACCOUNTS = 8;
const OPENING_BALANCE = 100;
/** Lists are replaced this often, so that each set of them has a short history of its own. */
const EPOCH_NS = 1.5e9;
const LISTS_PER_EPOCH = 4;
const POLLS_PER_LIST = 4;
const CALL = { timeout: 2_000 };
const PATIENT = { timeout: 30_000 };

const NEW_ACCOUNT = { balance: OPENING_BALANCE, moves: 0 };

/** Commands by name. Each returns what `ValuePerKey.command` does. */
export const TRANSACTION_COMMANDS = {
  append: (list = "", { element }) => [list, 1, list + element, 8],
  move: ({ balance, moves } = NEW_ACCOUNT, { amount }) => {
    if (balance + amount < 0) throw new Error("insufficient funds");
    return [null, 1, { balance: balance + amount, moves: moves + 1 }, 8];
  },
  overwrite: (_previous, { account }) => [null, 1, account, 8],
};

const below = (bound) => Math.floor(Math.random() * bound);
const place = (key) => [KEYSPACES[Number(key.split("-").at(-1)) % 3 === 0 ? 1 : 0], key];
const accounts = () => Array.from({ length: ACCOUNTS }, (_, at) => `account-${at}`);
const listsOf = (epoch) =>
  Array.from({ length: LISTS_PER_EPOCH }, (_, at) => `list-${epoch}-${at}`);

/** Each runs `[key, command]` pairs, where no command means a query, and returns the results. */
const FORMS = {
  atomic: (kv, steps, options) => {
    let operation = kv.atomic();
    for (const [key, command] of steps) {
      operation = command
        ? operation.command(...place(key), command)
        : operation.query(...place(key), "value");
    }
    return operation.commit(options);
  },
  interactive: (kv, steps, options) =>
    kv.transaction(async (tx) => {
      const results = [];
      for (const step of steps) results.push(await runStep(tx, step));
      return results;
    }, options),
  plain: async (kv, [step], options) => [await runStep(kv, step, options)],
  listing: async (kv, [[key]], options) => {
    const bounds = { start: key, end: `${key}\0`, query: "value" };
    return [(await kv.list(place(key)[0], { ...bounds, ...options })).entries[0]?.value];
  },
};

function runStep(on, [key, command], ...options) {
  return command
    ? on.command(...place(key), command, ...options)
    : on.query(...place(key), "value", ...options);
}

export class TransactionWork {
  /** `now` returns nanoseconds of a clock that all processes share. */
  constructor(history, now) {
    this.file = openSync(history, "a");
    this.now = now;
    this.session = `${process.pid}.${below(1e6)}`;
    this.calls = 0;
    this.loops = [];
    /** The latest poll of each list of an epoch. */
    this.lastPolls = [];
    this.isRunning = false;
  }

  /** `via` labels the calls as those of a member or a client. */
  start(kv, via) {
    const repeat = (name, pauseMs, work) => this.repeat(`the ${via} that ${name}`, pauseMs, work);
    this.isRunning = true;
    this.loops.push(
      repeat("appends", 250, () => this.appendAndRead(kv, via)),
      repeat("appends", 250, () => this.appendAndRead(kv, via)),
      repeat("transfers", 300, () =>
        below(4) === 0 ? this.audit(kv, via, CALL) : this.transfer(kv, via),
      ),
      ...(via === "member" ? [repeat("polls", 10, () => this.pollLists(kv))] : []),
    );
  }

  /** Only transfers, so often that one is nearly always in flight. */
  startTransfers(kv) {
    this.isRunning = true;
    this.loops.push(
      this.repeat("the member that transfers", 20, () => this.transfer(kv, "member")),
    );
  }

  async repeat(who, pauseMs, work) {
    const progress = trackProgress(who);
    while (this.isRunning) {
      if (await work()) progress.completed();
      await sleep(Math.random() * pauseMs);
    }
    progress.end();
  }

  async stop() {
    this.isRunning = false;
    await Promise.all(this.loops.splice(0));
  }

  /** Reads the accounts and the lists of these epochs for the last time. */
  async finish(kv, epochs) {
    await this.audit(kv, "final", PATIENT);
    for (const epoch of epochs) {
      const steps = listsOf(epoch).map((key) => ({ key }));
      await this.runList(kv, { via: "final", form: "atomic", epoch, steps }, PATIENT);
    }
  }

  get epoch() {
    return Math.floor(this.now() / EPOCH_NS);
  }

  nextId() {
    return `${this.session}.${this.calls++}`;
  }

  write(...record) {
    writeSync(this.file, `${JSON.stringify(record)}\n`);
  }

  /** Resolves to whether the call succeeded. */
  async record(request, call) {
    const id = this.nextId();
    this.write("call", id, this.now(), request);
    try {
      const result = await call();
      this.write("ok", id, this.now(), result);
      return true;
    } catch (error) {
      if (error.code === undefined) throw error;
      this.write(error.outcome === "unknown" ? "unknown" : "failed", id, this.now(), error.code);
      return false;
    }
  }

  appendAndRead(kv, via) {
    const { epoch } = this;
    const form = Object.keys(FORMS)[below(4)];
    const isReadOnly = form === "listing" || below(4) === 0;
    const hasOneKey = form === "plain" || form === "listing";
    const steps = Array.from({ length: hasOneKey ? 1 : 2 + below(3) }, () => {
      const key = listsOf(epoch)[below(LISTS_PER_EPOCH)];
      return isReadOnly || below(3) === 0 ? { key } : { key, append: `<${this.nextId()}>` };
    });
    return this.runList(kv, { via, form, epoch, steps }, CALL);
  }

  runList(kv, request, options) {
    return this.record({ kind: "list", ...request }, async () => {
      const steps = request.steps.map(({ key, append }) => [
        key,
        append && { name: "append", element: append },
      ]);
      return (await FORMS[request.form](kv, steps, options)).map((list) => list ?? "");
    });
  }

  /** A follower gets a read lease only if its reads outnumber the writes. */
  async pollLists(kv) {
    const { epoch } = this;
    const polls = listsOf(epoch).flatMap((key, at) =>
      Array.from({ length: POLLS_PER_LIST }, () => this.poll(kv, epoch, key, at)),
    );
    return (await Promise.all(polls)).includes(true);
  }

  /** Of a run of equal results, only the first and the last can be too early or too late. */
  async poll(kv, epoch, key, at) {
    const call = this.now();
    const list = await kv.query(...place(key), "value", CALL).then(
      (found) => found ?? "",
      () => undefined,
    );
    if (list === undefined) return false;
    const read = { epoch, key, list, call, end: this.now() };
    const last = this.lastPolls[at];
    this.lastPolls[at] = read;
    if (last?.key === key && last.list === list) return true;
    for (const it of last === undefined || last.isRecorded ? [read] : [last, read]) {
      const id = this.nextId();
      const request = { via: "member", form: "poll", epoch: it.epoch, steps: [{ key: it.key }] };
      this.write("call", id, it.call, { kind: "list", ...request });
      this.write("ok", id, it.end, [it.list]);
      it.isRecorded = true;
    }
    return true;
  }

  /** The interactive form computes the balances itself, so a lost update changes the total. */
  transfer(kv, via) {
    const first = below(ACCOUNTS);
    const amount = 1 + below(40);
    const moves = [
      [`account-${first}`, -amount],
      [`account-${(first + 1 + below(ACCOUNTS - 1)) % ACCOUNTS}`, amount],
    ];
    const interactive = async (tx) => {
      for (const [key, change] of moves) {
        const before = (await runStep(tx, [key])) ?? NEW_ACCOUNT;
        if (before.balance + change < 0) return false;
        const account = { balance: before.balance + change, moves: before.moves + 1 };
        await runStep(tx, [key, { name: "overwrite", account }]);
      }
      return true;
    };
    const steps = moves.map(([key, change]) => [key, { name: "move", amount: change }]);
    const form = below(2) === 0 ? "atomic" : "interactive";
    return this.record({ kind: "transfer", via, form }, () =>
      form === "atomic"
        ? FORMS.atomic(kv, steps, CALL).then(() => true)
        : kv.transaction(interactive, CALL),
    );
  }

  audit(kv, via, options) {
    const form = via === "final" || below(2) === 0 ? "atomic" : "interactive";
    const total = ACCOUNTS * OPENING_BALANCE;
    return this.record({ kind: "audit", via, form, total }, async () => {
      const steps = accounts().map((key) => [key]);
      return (await FORMS[form](kv, steps, options)).map((found) => found ?? NEW_ACCOUNT);
    });
  }
}
