/** Backup storage under a prefix of an S3 bucket. */
import { randomUUID } from "node:crypto";
import { Readable } from "node:stream";
import type { GetObjectCommandOutput, ListObjectsV2Output, S3Client } from "@aws-sdk/client-s3";
import type { S3Location } from "../../base/backup-location.ts";
import { ENDED, within, withinDeadline } from "../../base/flow/deadline.ts";
import { aborted, toBackupError } from "../common.ts";
import { missingObject } from "./errors.ts";
import type { S3Connection } from "./s3-client.ts";
import { S3Failure } from "./s3-errors.ts";
import type {
  BackupStorage,
  ListOptions,
  StorageOptions,
  StoredObject,
  WriteOptions,
} from "./storage.ts";

/** The part size of uploads. An object has at most 10,000 parts, and so 156 GiB. */
const PART_BYTES = 16 * 1024 * 1024;
const PARTS_IN_FLIGHT_MAX = 2;
/** Objects are read in ranges, so that no connection waits for a slow consumer. */
const RANGE_BYTES = 4 * 1024 * 1024;
/** The first range reveals the size. It is short, so that a small object has a short deadline. */
const FIRST_RANGE_BYTES = 256 * 1024;
/** For single objects. They are removed one by one, because stores disagree on a batch's checksum. */
const REQUESTS_IN_FLIGHT_MAX = 16;
/** Time for a request with all its attempts, plus its bytes at the slowest accepted rate. */
const REQUEST_MS_MAX = 45_000;
const BYTES_PER_SECOND_MIN = 64 * 1024;
/** Joining the parts can take minutes. It gets the time of transferring this share of them. */
const COMPLETION_SHARE = 1 / 64;
/** Time for cancelling a failed multipart upload, which must not delay the error for long. */
const CANCEL_MS_MAX = 5_000;
/** The metadata field by which a writer recognizes its own object. */
const WRITE_ID = "write-id";

type Command = Parameters<S3Client["send"]>[0];
type Content = Uint8Array | AsyncIterable<Uint8Array>;

/** Some bytes of an object. */
interface Slice {
  readonly bytes: Uint8Array;
  /** The size of the whole object. */
  readonly size: number;
  readonly etag: string | undefined;
}

/** The SDK signs, retries and splits uploads. This class bounds its time and memory. */
export class S3Storage implements BackupStorage {
  readonly location: string;
  listsOnlyFolders = false;
  private readonly bucket: string;
  private readonly prefix: string;
  private readonly sdk: S3Connection["sdk"];
  private readonly client: S3Client;
  private readonly store: string;
  /** Cancels each request in flight. */
  private readonly requests = new Set<AbortController>();
  private isClosed = false;

  constructor({ url, bucket, prefix }: S3Location, { sdk, client, store }: S3Connection) {
    this.location = url;
    this.bucket = bucket;
    this.prefix = prefix;
    this.sdk = sdk;
    this.client = client;
    this.store = store;
  }

  locate(name: string): string {
    return `${this.location}/${name}`;
  }

  async write(name: string, content: Content, options: WriteOptions = {}): Promise<boolean> {
    const { signal, ifAbsent = false } = options;
    const what = `${this.locate(name)} cannot be written`;
    const id = randomUUID();
    try {
      await this.upload(name, content, id, options);
      return true;
    } catch (error) {
      if (!(error instanceof S3Failure)) throw toBackupError(signal, error);
      if (!ifAbsent || (error.status !== 412 && error.status !== 409))
        throw error.explain(what, this.store, error.isRefused ? "not applied" : undefined);
      if (error.status === 412 && error.isRefused) return false;
      // The object may be that of an earlier attempt, whose reply was lost.
      const found = await this.head(name, signal).catch((failure: unknown) => {
        throw this.explain(what, failure);
      });
      if (found === undefined) throw error.explain(what, this.store);
      return found.Metadata?.[WRITE_ID] === id;
    }
  }

  async *read(name: string, { signal }: StorageOptions = {}): AsyncGenerator<Uint8Array> {
    try {
      let slice = await this.readSlice(name, 0, undefined, signal);
      const { size, etag } = slice;
      for (let at = slice.bytes.length; at < size; at += slice.bytes.length) {
        const next = this.readSlice(name, at, etag, signal);
        // The consumer may stop before it needs this slice.
        next.catch(() => undefined);
        yield slice.bytes;
        slice = await next;
      }
      yield slice.bytes;
    } catch (error) {
      const code = error instanceof S3Failure ? error.code : undefined;
      if (code === "NoSuchKey") throw missingObject(this.locate(name));
      // An empty object has no first range.
      if (code !== "InvalidRange") throw this.explain(`${this.locate(name)} cannot be read`, error);
    }
  }

  async *list(prefix: string, options: ListOptions = {}): AsyncGenerator<StoredObject> {
    try {
      yield* this.listKeys(this.prefix + prefix, options);
    } catch (error) {
      throw this.explain(`${this.locate(prefix)} cannot be listed`, error);
    }
  }

  async remove(names: readonly string[], { signal }: StorageOptions = {}): Promise<void> {
    const removeOne = async (name: string): Promise<void> => {
      const command = new this.sdk.DeleteObjectCommand(this.address(name));
      await this.request((how) => this.client.send(command, how), signal).catch((error) => {
        if (error instanceof S3Failure && error.code === "NoSuchKey") return;
        throw this.explain(`${this.locate(name)} cannot be removed`, error);
      });
    };
    for (let at = 0; at < names.length; at += REQUESTS_IN_FLIGHT_MAX)
      await Promise.all(names.slice(at, at + REQUESTS_IN_FLIGHT_MAX).map(removeOne));
  }

  async close(): Promise<void> {
    this.isClosed = true;
    for (const request of this.requests) request.abort();
    this.client.destroy();
  }

  /** Lists the keys that start with `start`, from the first page to the last. @throws `S3Failure` */
  private async *listKeys(
    start: string,
    { signal, instead }: ListOptions,
  ): AsyncGenerator<StoredObject> {
    const folder = start.slice(0, start.lastIndexOf("/") + 1);
    const isWidened = this.listsOnlyFolders && folder !== start;
    if (isWidened && instead !== undefined) return yield* this.find(instead, signal);
    const query = isWidened ? { Prefix: folder, Delimiter: "/" } : { Prefix: start };
    const tokens = new Set<string>();
    for (let token: string | undefined; ;) {
      const input = { Bucket: this.bucket, ...query, ContinuationToken: token };
      const command = new this.sdk.ListObjectsV2Command(input);
      let page: ListObjectsV2Output;
      try {
        page = await this.request((how) => this.client.send(command, how), signal);
      } catch (error) {
        const isInvalid =
          error instanceof S3Failure && /^Invalid(Request|Argument)$/.test(error.code);
        if (!isInvalid || query.Prefix === folder || token !== undefined) throw error;
        this.listsOnlyFolders = true;
        return yield* this.listKeys(start, { signal, instead });
      }
      for (const { Key = "", Size = 0 } of page.Contents ?? []) {
        // Consoles create a folder as an empty object.
        if (Key.endsWith("/") || !Key.startsWith(start)) continue;
        yield { name: Key.slice(this.prefix.length), bytes: Size };
      }
      for (const { Prefix = "" } of page.CommonPrefixes ?? [])
        if (isWidened && Prefix.startsWith(start)) yield* this.listKeys(Prefix, { signal });
      if (page.IsTruncated === false) return;
      token = page.NextContinuationToken;
      if (!token || tokens.has(token)) throw unexpectedAnswer("IncompleteListing");
      tokens.add(token);
    }
  }

  /** Yields those of the objects that exist, and the contents of the folders. @throws `S3Failure` */
  private async *find(
    names: readonly string[],
    signal: AbortSignal | undefined,
  ): AsyncGenerator<StoredObject> {
    const findOne = async (name: string): Promise<StoredObject[]> => {
      if (name.endsWith("/")) return Array.fromAsync(this.listKeys(this.prefix + name, { signal }));
      const found = await this.head(name, signal);
      return found === undefined ? [] : [{ name, bytes: found.ContentLength ?? 0 }];
    };
    for (let at = 0; at < names.length; at += REQUESTS_IN_FLIGHT_MAX)
      yield* (await Promise.all(names.slice(at, at + REQUESTS_IN_FLIGHT_MAX).map(findOne))).flat();
  }

  /** Resolves to `undefined` for a missing object. @throws `S3Failure` */
  private head(name: string, signal: AbortSignal | undefined) {
    const command = new this.sdk.HeadObjectCommand(this.address(name));
    return this.request((how) => this.client.send(command, how), signal).catch((error) => {
      if (!(error instanceof S3Failure) || error.status !== 404) throw error;
      return undefined;
    });
  }

  /** Settles only once a failed multipart upload has been cancelled. @throws `S3Failure` */
  private async upload(
    name: string,
    content: Content,
    id: string,
    { signal, ifAbsent }: WriteOptions,
  ): Promise<void> {
    const { sdk, client } = this;
    const failed = new AbortController();
    let sentBytes = 0;
    // `Upload` passes no signal to its requests, its own `abort` does not wait for the cleanup, and
    // a failed cleanup would replace the original error.
    const send = async (command: Command): Promise<unknown> => {
      const sendIt = (how: object) => client.send(command, how);
      if (command instanceof sdk.AbortMultipartUploadCommand)
        return this.request(sendIt, AbortSignal.timeout(CANCEL_MS_MAX)).catch(() => undefined);
      failed.signal.throwIfAborted();
      // Without the reply to this one, the upload could not be cancelled.
      const isStart = command instanceof sdk.CreateMultipartUploadCommand;
      const { Body } = command.input as { Body?: Uint8Array };
      sentBytes += Body?.length ?? 0;
      const isEnd = command instanceof sdk.CompleteMultipartUploadCommand;
      const bytes = isEnd ? sentBytes * COMPLETION_SHARE : Body?.length;
      const reply = this.request(sendIt, isStart ? undefined : signal, bytes);
      return (isStart ? withGrace(reply, signal) : reply).catch((error: unknown) => {
        failed.abort(error);
        throw error;
      });
    };
    async function* parts(): AsyncGenerator<Uint8Array> {
      for await (const bytes of content instanceof Uint8Array ? [content] : content) {
        failed.signal.throwIfAborted();
        signal?.throwIfAborted();
        yield bytes;
      }
    }
    const { ETag } = await new sdk.Upload({
      client: Object.assign(Object.create(client) as S3Client, { send }),
      partSize: PART_BYTES,
      queueSize: PARTS_IN_FLIGHT_MAX,
      params: {
        ...this.address(name),
        Body: Readable.from(parts(), { highWaterMark: 1 }),
        ...(ifAbsent && { IfNoneMatch: "*", Metadata: { [WRITE_ID]: id } }),
      },
    }).done();
    // A web server that is no object store may answer every request with 200.
    if (ETag === undefined) throw unexpectedAnswer("NoETag");
  }

  private async readSlice(
    name: string,
    at: number,
    etag: string | undefined,
    signal: AbortSignal | undefined,
  ): Promise<Slice> {
    const wanted = at === 0 ? FIRST_RANGE_BYTES : RANGE_BYTES;
    const range = { Range: `bytes=${at}-${at + wanted - 1}`, IfMatch: etag };
    const command = new this.sdk.GetObjectCommand({ ...this.address(name), ...range });
    let bytes: Uint8Array = new Uint8Array();
    // Within this step, the SDK also retries a connection that breaks in the middle of the body.
    command.middlewareStack.add(
      (next) => async (input) => {
        const result = await next(input);
        const { Body, ContentLength = Infinity } = result.output as GetObjectCommandOutput;
        if (ContentLength <= wanted) bytes = (await Body?.transformToByteArray()) ?? bytes;
        return result;
      },
      { step: "deserialize", priority: "high" },
    );
    const send = (how: object) => this.client.send(command, how);
    const { ContentRange, ContentLength, ETag } = await this.request(send, signal, wanted);
    const size = Number(ContentRange?.split("/")[1] ?? ContentLength);
    if (bytes.length !== Math.min(wanted, size - at)) throw unexpectedAnswer("WrongRange");
    return { bytes, size, etag: ETag };
  }

  /** Makes a request that transfers at most `bytes`. @throws `S3Failure`, `ABORTED` */
  private async request<T>(
    send: (how: { abortSignal: AbortSignal }) => Promise<T>,
    signal: AbortSignal | undefined,
    bytes = 0,
  ): Promise<T> {
    if (signal?.aborted || this.isClosed) throw aborted();
    const request = new AbortController();
    const limitMs = REQUEST_MS_MAX + (1000 * bytes) / BYTES_PER_SECOND_MIN;
    this.requests.add(request);
    try {
      const result = await withinDeadline(send({ abortSignal: request.signal }), limitMs, signal);
      if (result !== ENDED) return result;
      throw Object.assign(new Error("the request took too long"), { name: "TimeoutError" });
    } catch (error) {
      throw signal?.aborted || this.isClosed ? aborted() : new S3Failure(error);
    } finally {
      this.requests.delete(request);
      request.abort();
    }
  }

  private address(name: string): { Bucket: string; Key: string } {
    return { Bucket: this.bucket, Key: this.prefix + name };
  }

  private explain(what: string, error: unknown): unknown {
    return error instanceof S3Failure ? error.explain(what, this.store) : error;
  }
}

function unexpectedAnswer(name: string): S3Failure {
  return new S3Failure({ name, $metadata: { httpStatusCode: 200 } });
}

/** Waits for a reply, but only briefly once the signal is aborted. */
async function withGrace<T>(reply: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  await within(reply, undefined, signal);
  const result = await within(reply, CANCEL_MS_MAX, undefined);
  if (result === ENDED) throw aborted();
  return result;
}
