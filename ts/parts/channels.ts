/** Publish and subscribe between processes. */

import { decodeValue, encodeWithin } from "../base/codec/value.ts";
import { escapeControls } from "../base/escape.ts";
import {
  checkArguments,
  checkOptions,
  checkString,
  invalidOption,
  optionError,
} from "../base/validation.ts";
import { CLEANUP, guardArguments, throws } from "../calls/argument-guards.ts";
import { RaftKVError } from "../node/core-api.ts";
import { describeThrown } from "../shard/module/describe.ts";
import { type Messages, openMessages } from "./messages.ts";
import { nextTurn, type PartOptions } from "./part.ts";

/** Options of {@link openChannels}. */
export interface ChannelsOptions extends PartOptions {
  /**
   * Called when this process receives messages again after it may have missed some. Reload whatever
   * the messages keep current.
   */
  readonly onGap?: (() => unknown) | undefined;
}

/** Receives its own copy of each message. It is not awaited, and its errors become warnings. */
export type ChannelListener<Message> = (message: Message, channel: string) => unknown;

/** Every process receives every message, and the watch history must hold several. */
const MESSAGE_BYTES_MAX: number = 1024 * 1024;
const CHANNEL_LENGTH_MAX = 1_024;

/**
 * Named channels that all processes share. Created by {@link openChannels}.
 *
 * Delivery is at most once, and in order for the messages of one `Channels` object. A subscriber
 * gets every message that is published after it subscribed, also across elections, unless its process
 * is cut off or falls behind. It gets none that its own process published earlier, and from other
 * processes only those that were still in flight.
 */
export class Channels<Message = unknown> implements AsyncDisposable {
  private readonly messages: Messages;
  private isClosed = false;

  /** @internal Created by `openChannels`. */
  constructor(messages: Messages) {
    this.messages = messages;
  }

  /**
   * Sends a message to the channel's subscribers in all processes, including this one.
   *
   * @param channel - The channel's name.
   * @param message - Any storable value of up to 1 MiB. It is copied.
   * @returns Once a majority of the replicas has the message. Subscribers may get it later.
   * @throws `INVALID_OPTION` or `DATA_CLONE` for an invalid argument, and `CLOSED` after `close`.
   * @throws `OVERLOADED` if 64 MiB are waiting to be sent, and the errors of `Keyspace.command`.
   */
  async publish(channel: string, message: Message): Promise<void> {
    try {
      this.check(channel);
      if (message === undefined) throw invalidOption("The message", message, "defined, or null");
      const content = encodeWithin(message, MESSAGE_BYTES_MAX);
      if (content !== null) return await this.messages.publish(channel, content);
      throw optionError(
        `The message takes more than ${MESSAGE_BYTES_MAX} bytes, which is the limit. Store it, and publish its key.`,
      );
    } catch (error) {
      await nextTurn();
      throw error;
    }
  }

  /**
   * Subscribes to a channel, with immediate effect.
   *
   * @param channel - The channel's exact name. There are no patterns.
   * @param listener - Called with each message and the channel's name.
   * @returns A function that unsubscribes.
   * @throws `INVALID_OPTION` for an invalid argument, and `CLOSED` after `close`.
   */
  subscribe(channel: string, listener: ChannelListener<Message>): () => void {
    this.check(channel);
    if (typeof listener !== "function") throw invalidOption("The listener", listener, "a function");
    let isSubscribed = true;
    const receive = (content: Uint8Array): void => {
      if (!isSubscribed || this.isClosed) return;
      const call = () => listener(decodeValue(content) as Message, channel);
      void warnOnFailure(`A listener of channel ${channel}`, call);
    };
    const stop = this.messages.listen(channel, receive, { skipsEarlier: true });
    return () => {
      isSubscribed = false;
      stop();
    };
  }

  /** Ends all subscriptions, and waits for the messages published so far. Idempotent. */
  close(): Promise<void> {
    this.isClosed = true;
    return this.messages.close();
  }

  /** Closes the channels at the end of an `await using` block. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  private check(channel: string): void {
    if (checkString("channel", channel).length > CHANNEL_LENGTH_MAX)
      throw invalidOption("The channel", channel, `at most ${CHANNEL_LENGTH_MAX} characters long`);
    if (!this.isClosed) return;
    const message = "the channels are closed: call openChannels to open them again";
    throw new RaftKVError("CLOSED", message, { outcome: "not applied" });
  }
}

guardArguments(Channels, "channels", {
  publish: { takes: "channel, message", remedy: "Pass the message as one value." },
  subscribe: { takes: "channel, listener", fails: throws },
  close: CLEANUP,
});

/**
 * Opens a set of channels for publishing and subscribing.
 *
 * @param name - The keyspace that carries the messages. All processes must use the same name.
 * @param options - The node to use, and a callback for missed messages.
 * @returns The channels, once they receive messages.
 * @throws `INVALID_OPTION` if an option is invalid, and the errors of `openKeyspace`.
 * @example
 * ```ts
 * const events = await openChannels<{ article: string }>("events");
 * events.subscribe("restocked", ({ article }) => console.log(article));
 * await events.publish("restocked", { article: "lamp" });
 * ```
 */
export async function openChannels<Message = unknown>(
  name: string,
  options: ChannelsOptions = {},
): Promise<Channels<Message>> {
  checkArguments(arguments, "openChannels(name, options)");
  checkOptions(options, ["kv", "policy", "onGap"]);
  const { onGap = () => undefined } = options;
  if (typeof onGap !== "function") throw invalidOption("The option onGap", onGap, "a function");
  return new Channels(await openMessages(name, options, () => void warnOnFailure("onGap", onGap)));
}

async function warnOnFailure(subject: string, call: () => unknown): Promise<void> {
  try {
    await call();
  } catch (error) {
    process.emitWarning(escapeControls(`${subject} failed: ${describeThrown(error)}`), "RaftKV");
  }
}
