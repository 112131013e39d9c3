import { bytes, checked, count, list, type ValueOf } from '../encoding/layout.ts'
import { struct } from '../encoding/struct.ts'
import type { QueueList } from '../inspection/api.ts'
import { KEY } from '../keys/operation.ts'

/**
 * The keys of a job: its queue's prefix, one of these, and its id. The first is the longest, so
 * every job that could be added can also have the others.
 */
export const JOB_KEYS = {
  /** The job's value. The worker that has the job holds the lock of the same name. */
  pending: 'pending/',
  /**
   * A key with a TTL. The job is not due while it exists. It is empty, or has the id of a job whose
   * end deletes it.
   */
  delay: 'delay/',
  /** How many attempts have begun, as decimal text. */
  tries: 'tries/',
  /** The error of the last attempt, as text. */
  error: 'error/',
  /** The value of a job that has used up its attempts. */
  dead: 'dead/',
  /** The stack of a dead letter's error. It is outdated if the error has a higher revision. */
  stack: 'stack/',
  /** How many attempts in a row had not ended when the latest began, as decimal text. */
  crash: 'crash/',
  /** Followed by the `key` of a job instead of its id. The value is the id. */
  key: 'key/',
  /** The id of the job with the same `key` that must end before this one begins. */
  after: 'after/',
  /** The trace context of the call that added the job, as a URL's query string. */
  trace: 'trace/',
  /** Followed by the name of a schedule. Its last and its next time, in decimal with a space. */
  cron: 'cron/'
} as const

export type QueueReport = Omit<QueueList, 'time'>

/** Jobs per request. */
export const JOBS_MAX = 256
/** The leader answers within this time, with no jobs if there are none. */
export const JOB_POLL_MS = 2_000

/** Asks for jobs that are due and not locked. `prefix` must have a hash tag. */
export type JobRequest = ValueOf<typeof JOB_REQUEST>
export const JOB_REQUEST = struct({
  prefix: KEY,
  countMax: checked(count(JOBS_MAX), (jobs) => jobs === 0 && 'the request asks for no jobs')
})

export const JOB_IDS = list(JOBS_MAX, bytes())
