/** Starts calls in order although some must wait first. It does not wait for their results. */
export class Sequencer {
  /** Resolves once all waiting calls have started. */
  private tail: Promise<void> | undefined;

  /** Calls `start` after `ready` and after all earlier calls have started: at once if possible. */
  run<Input, Result>(
    ready: Promise<Input> | undefined,
    start: (input: Input | undefined) => Promise<Result>,
  ): Promise<Result> {
    if (ready === undefined && this.tail === undefined) return start(undefined);
    // The wrapper keeps `started` from waiting for the result.
    const started = Promise.allSettled([ready, this.tail]).then(async () => ({
      result: start(await ready),
    }));
    const tail = Promise.allSettled([started]).then(() => {
      if (this.tail === tail) this.tail = undefined;
    });
    this.tail = tail;
    return started.then(({ result }) => result);
  }
}
