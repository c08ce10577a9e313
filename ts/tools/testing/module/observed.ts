/** Instrumentation of the module being checked. */
import { isPromise } from "node:util/types";
import type { CommandContext, ValuePerKey } from "../../../shard/module/module.ts";
import { NondeterminismDetector } from "./nondeterminism.ts";

/** Wraps a module to record its results, exceptions and use of clocks and random sources. */
export class ObservedModule implements ValuePerKey {
  /** Leaves values unprotected, so that the check sees what a query has changed. */
  readonly copies = false;
  readonly detector = new NondeterminismDetector();
  /** Whether the module's function threw in the last call. */
  threw = false;
  /** The last call's return value. */
  outcome: unknown = undefined;
  /** Defined only if the module has one, because its presence allows commands to set alarms. */
  readonly alarm?: NonNullable<ValuePerKey["alarm"]>;
  private readonly module: ValuePerKey;
  private readonly queryContext: CommandContext;

  /** Queries take their time and random numbers from `context`. Commands bring their own. */
  constructor(module: ValuePerKey, context: CommandContext) {
    this.module = module;
    if (typeof module.alarm === "function") {
      this.alarm = (...input) => this.call(() => module.alarm?.(...input) as never);
    }
    this.queryContext = {
      endsAt: undefined,
      get now() {
        return context.now;
      },
      random: () => context.random(),
    };
  }

  /** Resets the observations before a pair of runs. */
  begin(): void {
    this.detector.reset();
  }

  command(...input: Parameters<ValuePerKey["command"]>): ReturnType<ValuePerKey["command"]> {
    return this.call(() => this.module.command(...input));
  }

  query(...input: Parameters<ValuePerKey["query"]>): ReturnType<ValuePerKey["query"]> {
    const [value, size, key, argument, given] = input;
    const { queryContext } = this;
    queryContext.endsAt = given.endsAt;
    return this.call(() => {
      const outcome = this.module.query(value, size, key, argument, queryContext);
      // Forward the write, so that the real query context reports it as read-only.
      if (queryContext.endsAt !== given.endsAt) given.endsAt = queryContext.endsAt;
      return outcome;
    });
  }

  private call<T>(work: () => T): T {
    try {
      this.threw = false;
      this.outcome = undefined;
      const outcome = this.detector.observe(work);
      this.outcome = outcome;
      return outcome;
    } catch (thrown) {
      // Throwing a promise is never an intentional rejection.
      this.threw = !isPromise(thrown);
      throw thrown;
    }
  }
}
