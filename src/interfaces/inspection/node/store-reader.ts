import { type Coroutine, inParallel, suspend } from '../../../base/platform/coroutine.ts'
import type { KeyRange } from '../../../base/platform/state-store.ts'
import { type GroupId, groupName } from '../../../base/protocol/ids.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import { type ReplyContent, type Responder, rejected } from '../../../core/replication/replies.ts'
import type { RangeOptions, RangePage } from '../../../core/storage/cache/range-read.ts'
import type { ReporterDeps } from '../ports.ts'

/** Reads share the thread pool with the syncs of the log, so only a few run at a time. */
const READS_MAX = 3

export const notReadable = (group: GroupId): ReplyContent =>
  rejected('unavailable', `this node has no readable replica of ${groupName(group)}`)

/**
 * Reads the store for one request, and starts no more reads once the request has expired. If a
 * replica stops being readable, responds to the request with an error.
 */
export class StoreReader {
  readonly #deps: ReporterDeps
  readonly #responder: Responder
  readonly #startedAt: number

  constructor(deps: ReporterDeps, responder: Responder) {
    this.#deps = deps
    this.#responder = responder
    this.#startedAt = deps.clock.monotonic()
  }

  get elapsedMs(): number {
    return this.#deps.clock.monotonic() - this.#startedAt
  }

  read(replica: Replica, options: RangeOptions): Coroutine<RangePage> {
    return suspend((done) => {
      if (!this.#mayContinue(replica)) return
      replica.tryPeek()?.range(options, (page) => {
        if (page === undefined) this.#responder.respond(notReadable(replica.group))
        else if (this.#mayContinue(replica)) done(page)
      })
    })
  }

  estimateBytes(replica: Replica, range: KeyRange): Coroutine<number> {
    return suspend((done) => {
      if (this.#mayContinue(replica)) this.#deps.cache.estimateBytes(replica.group, range, done)
    })
  }

  #mayContinue({ group, hasState }: Replica): boolean {
    const { nodeReplicas, clock } = this.#deps
    if (nodeReplicas.isStopped || this.#responder.isExpired(clock.monotonic())) return false
    if (!hasState) this.#responder.respond(notReadable(group))
    return hasState
  }
}

/** Runs all tasks, a few at a time, and returns their results. `run` may append to `tasks`. */
export function* runTasks<Task, Result>(
  tasks: readonly Task[],
  run: (task: Task) => Coroutine<Result>,
  runningMax = READS_MAX
): Coroutine<Result[]> {
  const results: Result[] = []
  yield* inParallel(tasks, runningMax, run, (result, at) => {
    results[at] = result
  })
  return results
}
