import { probe } from '../../base/platform/code-probe.ts'
import { type Coroutine, runCoroutine, suspend } from '../../base/platform/coroutine.ts'
import {
  awaitDisk,
  DiskFault,
  isTemporaryFault,
  type RestorableFile
} from '../../base/platform/disk.ts'
import type { LogTruncator } from '../replication/maintenance/log-truncation.ts'
import type { NodeReplicas } from '../replication/node-replicas.ts'
import type { NodeDeps } from '../runtime/ports.ts'
import { UnusableData } from '../runtime/unusable-data.ts'
import { LogCorrupt } from '../storage/errors.ts'
import type { KeyIndex } from '../storage/index/key-index.ts'
import type { Urgency } from './background-pace.ts'
import type { StateVerifier } from './state-verifier.ts'

interface ScrubberDeps extends Pick<NodeDeps, 'store' | 'clock' | 'limits' | 'logger' | 'random'> {
  readonly nodeReplicas: NodeReplicas
  readonly verifier: StateVerifier
  readonly truncator: LogTruncator
  readonly keyIndex: Pick<KeyIndex, 'check'>
  readonly files: () => readonly RestorableFile[]
}

/**
 * Reads all data of the node at regular times, so that damage in rarely used data is repaired while
 * the other copies are intact. It reads at the pace of the verifier.
 */
export class Scrubber {
  completed = 0
  damagedFiles = 0
  readonly #deps: ScrubberDeps
  #completedAt: number
  #dueAt: number

  constructor(deps: ScrubberDeps) {
    const { clock, limits, random } = deps
    this.#deps = deps
    this.#completedAt = clock.monotonic()
    // Each start verifies the data too. Nodes that start together should not scrub together.
    const share = (50 + random.fork('scrub').below(51)) / 100
    this.#dueAt = limits.scrubMs === 0 ? Infinity : this.#completedAt + share * limits.scrubMs
  }

  /** The time since the last scrub ended, or since the start of the node. */
  get ageMs(): number {
    return this.#deps.clock.monotonic() - this.#completedAt
  }

  /** Call after damage, which may extend to other logs and files. A running scrub suffices. */
  startSoon(): void {
    if (this.#dueAt !== Infinity) this.#dueAt = this.#deps.clock.monotonic()
  }

  tick(now: number): void {
    if (now < this.#dueAt) return
    this.#dueAt = Infinity
    runCoroutine(this.#scrub(now), () => this.#deps.nodeReplicas.isStopped)
  }

  *#scrub(startedAt: number): Coroutine {
    const { clock, limits, logger } = this.#deps
    try {
      this.#scrubFiles()
      yield* this.scrubLog()
      yield* this.#scrubTables()
      yield* this.#scrubRows()
      this.#deps.keyIndex.check()
      probe('integrity: completes a scrub')
      this.completed++
      this.#completedAt = clock.monotonic()
    } catch (error) {
      if (!isTemporaryFault(error)) throw error
      logger.log('warn', 'scrub interrupted', { reason: error.message })
    }
    this.#dueAt = startedAt + limits.scrubMs
  }

  #scrubFiles(): void {
    const { files, logger } = this.#deps
    for (const file of files()) {
      if (passesCheck(file)) continue
      logger.log('error', 'file damaged', { file: file.name })
      this.damagedFiles++
      file.restore()
    }
  }

  /**
   * Returns whether the log is intact. Otherwise the state is flushed, so that all present segments
   * can be dropped.
   */
  *scrubLog(urgency?: Urgency): Coroutine<boolean> {
    const { nodeReplicas, verifier, truncator, logger } = this.#deps
    const pause = verifier.createPause(urgency)
    try {
      for (const steps = nodeReplicas.log.verify(); !steps.next().done;) yield* suspend(pause)
      return true
    } catch (error) {
      if (!isDamage(error)) throw error
      const reason = error instanceof LogCorrupt ? error.problem : error.message
      logger.log('error', 'log segment damaged', { reason })
      this.damagedFiles++
      truncator.dropSegments()
      return false
    }
  }

  *#scrubTables(): Coroutine {
    const { store, verifier } = this.#deps
    const pause = verifier.createPause()
    for (const check of store.verification?.tableChecks() ?? []) {
      yield* suspend(pause)
      yield* awaitDisk(check)
    }
  }

  *#scrubRows(): Coroutine {
    const { nodeReplicas, verifier } = this.#deps
    for (const { group } of [...nodeReplicas.replicas()]) {
      if (nodeReplicas.get(group) !== undefined) yield* verifier.verify(group)
    }
  }
}

function passesCheck(file: RestorableFile): boolean {
  try {
    return file.isIntact()
  } catch (error) {
    if (isDamage(error)) return false
    throw error
  }
}

const isDamage = (error: unknown): error is Error =>
  [DiskFault, LogCorrupt, UnusableData].some((type) => error instanceof type) &&
  !isTemporaryFault(error)
