import type { Tx } from '../../client/api/api.ts'
import type { CallOptions, Codec } from '../../client/api/key-api.ts'

/** What a queue uses of the module `@opentelemetry/api`. */
export interface Telemetry {
  readonly ROOT_CONTEXT: unknown
  readonly context: {
    active(): unknown
    with(context: unknown, run: () => unknown): unknown
  }
  readonly propagation: {
    inject(context: unknown, carrier: Record<string, string>): void
    extract(context: unknown, carrier: Record<string, string>): unknown
  }
}

/** Options of `queue`. */
export interface QueueOptions<T> {
  /** The codec of the jobs' values. Default: that of the client. */
  codec?: Codec<T> | undefined
  /**
   * The module `@opentelemetry/api`. A handler then runs in the trace context of its `add`. The
   * context costs one more operation in that transaction, and expires seven days after the job was
   * first due. Recurring jobs have none.
   */
  telemetry?: Telemetry | undefined
}

/** Options of `add`. */
export interface AddOptions {
  /** Milliseconds from the commit until the job is due, on the cluster's clock. Default: 0. */
  delay?: number | undefined
}

/** Options of `add` for a job with a key. */
export interface KeyedAddOptions extends AddOptions {
  /** While a job with this key is pending, `add` only returns its id. Up to 256 bytes. */
  key: string
  /**
   * Ensures that a run begins after this call. A job with the key that has not begun gets the new
   * value, and keeps its id and its due time. One that has begun, waits for another attempt or is a
   * retried dead letter is followed by one more job. That job is blocked until the first is
   * complete or a dead letter, and `cancel` removes both. A dead letter that is retried does not
   * wait for newer jobs with its key. Default: false.
   */
  rerun?: boolean | undefined
}

/** Options of `add` without a transaction. */
export interface OwnAddOptions extends Omit<KeyedAddOptions, 'key'>, CallOptions {
  /** See `KeyedAddOptions`. */
  key?: string
}

/** Options of `schedule`. */
export interface ScheduleOptions {
  /** Identifies the schedule within its queue, across processes and restarts. Up to 256 bytes. */
  name: string
  /**
   * Five fields, as in `30 2 * * MON-FRI`, or six with the seconds first, in the syntax of the
   * package croner. A fixed time of day gets one job when the clocks change: at the end of the gap
   * if they skip it, and at its first occurrence if they repeat it. With a `*` or a step, a skipped
   * time gets no job, and a repeated time gets two.
   */
  cron: string
  /**
   * An IANA name, such as `Europe/Berlin`. Avoid abbreviations: `CST` is Chicago, `IST` is India,
   * `EST` and `MST` have no daylight saving time, and misleading ones such as `BST` are refused.
   * Default: `UTC`.
   */
  timeZone?: string | undefined
  /** Which of the times that are over a minute late still get a job. Default: `latest`. */
  missed?: 'latest' | 'all' | 'none' | undefined
  /** The key of the jobs. A time then gets no job while an earlier one is pending. */
  key?: string
  /** Ends the call. Other processes continue the schedule. */
  signal?: AbortSignal | undefined
  /** Gets every error that the schedule survives. Without it, they become process warnings. */
  onError?: ((error: unknown) => unknown) | undefined
}

/** The job that an error concerns. */
export interface FailedJob {
  readonly id: string
  /** The number of the attempt, starting at 1. */
  readonly attempt: number
  /** Whether this error has made the job a dead letter. */
  readonly dead: boolean
}

/** Options of `work`. */
export interface WorkOptions {
  /** How many handlers run at once, up to 1,000. Default: 1. */
  concurrency?: number | undefined
  /** After this many attempts, a job becomes a dead letter. A crash counts too. Default: 5. */
  attempts?: number | undefined
  /**
   * Milliseconds between a failure and the second attempt. The delay doubles with each further
   * attempt, up to an hour. Default: 1,000.
   */
  backoff?: number | undefined
  /** The TTL of a job's lock: how long the jobs of a crashed worker wait. Default: 10,000. */
  ttl?: number | undefined
  /** A label for the locks of this worker, which the console shows. */
  owner?: string | undefined
  /** Stops taking jobs. `work` resolves when the running handlers have ended. */
  signal?: AbortSignal | undefined
  /** Milliseconds after which an attempt fails, and `job.signal` aborts. Default: no limit. */
  timeout?: number | undefined
  /**
   * Milliseconds that running handlers get once the worker stops. Then `job.signal` aborts, and
   * their jobs return to the queue without losing an attempt. Default: no limit.
   */
  grace?: number | undefined
  /**
   * Gets every error that the worker survives. Without it, they become process warnings, except
   * for a failed attempt that will be repeated. The warnings have the code `KEYMESH_QUEUE`, and
   * come once per kind and minute.
   */
  onError?: ((error: unknown, job: FailedJob | undefined) => unknown) | undefined
}

/** One attempt at a job. `V` is the value type of the client. */
export interface Job<T, V = unknown> {
  /** The same in every attempt. Pass it to other services as an idempotency key. */
  readonly id: string
  /** The value that was passed to `add`. */
  readonly value: T
  /** The number of this attempt, from 1 to `attempts`. */
  readonly attempt: number
  /** Aborted when the job's lock is lost, `timeout` or `grace` passes, or the client closes. */
  readonly signal: AbortSignal
  /**
   * Runs a transaction that also removes the job, so its writes happen once. Rejects with `fenced`
   * or `lock_lost` if the job is no longer this worker's. Unless it commits, the attempt fails.
   * Tables join it with `within(tx, db)`.
   */
  complete<R>(run: (tx: Tx<V>) => Promise<R> | R): Promise<R>
}

/** A job that is neither complete nor a dead letter. */
export interface PendingJob<T> {
  readonly id: string
  /** Throws `UndecodableError` if the codec cannot read it. */
  readonly value: T
  /** The job of a crashed worker stays `running`. `blocked` means a rerun that must wait. */
  readonly state: 'waiting' | 'delayed' | 'blocked' | 'running'
  /** How many attempts have begun. */
  readonly attempts: number
  /** Milliseconds until a delayed job is due. */
  readonly dueIn?: number
  /** Why an earlier attempt failed. */
  readonly error?: string
}

/** A job that has used up its attempts, or whose handler threw `PermanentError`. */
export interface DeadLetter<T> {
  /** Pass it to `retry` or `discard`. */
  readonly id: string
  /** Throws `UndecodableError` if the codec cannot read it. */
  readonly value: T
  /** Why the last attempt failed. */
  readonly error: string
  /** The stacks of that error and its causes, if the handler threw an Error. */
  readonly stack?: string
}

/** Options of `deadLetters` and `pendingJobs`. */
export interface DeadLetterOptions extends CallOptions {
  /** Begins after the job with this id. */
  after?: string | undefined
}

/** The numbers of jobs in a queue. They are counted one after another, so they are no snapshot. */
export interface JobCounts {
  /** The jobs that are waiting, delayed or running. */
  readonly pending: number
  /** The pending jobs that are not due yet, including those that wait for their next attempt. */
  readonly delayed: number
  /** The dead letters. */
  readonly dead: number
}

/** A queue of jobs with values of type `T`. It is stored in one partition. */
export interface Queue<T, V = unknown> {
  /** Adds a job when `tx` commits, unless one with the key is pending. Resolves with its id. */
  add<W>(tx: Tx<W>, value: T, options: KeyedAddOptions): Promise<string>
  /** Adds a job when `tx` commits, and returns its id. */
  add<W>(tx: Tx<W>, value: T, options?: AddOptions): string
  /** Adds a job in a transaction of its own, and resolves with its id. */
  add(value: T, options?: OwnAddOptions): Promise<string>
  /**
   * Removes the pending job with this key, and resolves with whether there was one. If its handler
   * is running, that continues, but `job.complete` rejects with `conflict`.
   */
  cancel(key: string, options?: CallOptions): Promise<boolean>
  /** Cancels a job when `tx` commits. */
  cancel<W>(tx: Tx<W>, key: string): Promise<boolean>
  /**
   * Calls `handler` for each job that is due, until `signal` aborts or the client closes. A job is
   * complete when its handler returns. If the handler throws, the job is tried again, except after
   * `PermanentError`. Rejects if the worker cannot continue, as with `forbidden`.
   */
  work(options: WorkOptions, handler: (job: Job<T, V>) => unknown): Promise<void>
  /** Counts the jobs, which takes as long as a scan of their keys. */
  counts(options?: CallOptions): Promise<JobCounts>
  /** Iterates over the pending jobs, in the order of their ids. It is no snapshot. */
  pendingJobs(options?: DeadLetterOptions): AsyncIterableIterator<PendingJob<T>>
  /** Iterates over the jobs that have used up their attempts, in the order of their ids. */
  deadLetters(options?: DeadLetterOptions): AsyncIterableIterator<DeadLetter<T>>
  /** Gives a dead letter all its attempts again. Resolves with false if there is no such letter. */
  retry(id: string, options?: CallOptions): Promise<boolean>
  /** Retries each dead letter once, and resolves with their number. `timeout` is per request. */
  retryAll(options?: CallOptions): Promise<number>
  /** Deletes a dead letter. Resolves with false if there is no such letter. */
  discard(id: string, options?: CallOptions): Promise<boolean>
}
