import { probe } from '../../../base/platform/code-probe.ts'
import type { LogChange } from '../../../base/protocol/cluster/log-change.ts'
import { groupsByLog } from '../../../base/protocol/cluster/log-placement.ts'
import type { ClusterMap, PendingLogChange, Placement } from '../../../base/protocol/cluster/map.ts'
import type { LogReport } from '../../../base/protocol/cluster/operation.ts'
import type { Operation } from '../../../base/protocol/commands/command.ts'
import type { Result } from '../../../base/protocol/commands/result.ts'
import { type LogId, type NodeId, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import { REQUEST_HOLD_MS } from '../../../base/protocol/timing.ts'
import type { LogReplica } from '../../replication/log/log-replica.ts'
import type { Flusher } from '../../replication/maintenance/flusher.ts'
import type { Release } from '../../state/log/log-layout.ts'
import { MergeTrial, type MergeTrialDeps } from './merge-trial.ts'

const MERGE_COMMITS_MAX = 4
const MERGE_ROUND_TRIPS_MAX = 2

export interface LogChangerDeps extends MergeTrialDeps {
  readonly self: NodeId
  readonly flusher: Pick<Flusher, 'durableIndex'>
  /** Sends a command to the leader of `group`. `done` gets its result, if it has one. */
  readonly send: (group: LogId, operation: Operation, done: (result?: Result) => void) => void
}

/** What this node has done about one release. */
interface ReleaseProgress {
  readonly seenAt: number
  isOffered: boolean
  isRefused: boolean
}

/**
 * Carries out the splits and merges that the cluster map has begun, and reports their end. Each
 * step follows from the map and the log's state, so any leader continues where another stopped.
 */
export class LogChanger {
  readonly #deps: LogChangerDeps
  readonly #trials = new WeakMap<LogReplica, MergeTrial>()
  readonly #releases = new WeakMap<Release, ReleaseProgress>()
  /** The kinds of command that are in flight for each log. */
  readonly #sending = new WeakMap<LogReplica, Set<string>>()

  constructor(deps: LogChangerDeps) {
    this.#deps = deps
  }

  /** Returns whether a change is under way on this node. */
  advance(map: ClusterMap): boolean {
    const { nodeReplicas } = this.#deps
    let isActive = false
    for (const log of nodeReplicas.logs()) {
      const { release } = log.states
      if (release === undefined || log.damage !== undefined) continue
      isActive = true
      this.#advanceRelease(log, release)
    }
    const pending = map.placements.filter(({ change }) => change !== undefined)
    for (const [group, placements] of Map.groupBy(pending, ({ change }) => change?.log ?? 0)) {
      const log = nodeReplicas.getLog(group)
      if (log?.isCurrent) this.#advanceOthers(log, placements, map)
      isActive ||= log !== undefined
    }
    for (const { group, change } of pending) {
      const log = nodeReplicas.getLog(group)
      if (log?.isCurrent && change !== undefined) this.#advanceOwn(log, change)
    }
    return isActive
  }

  /** For the leader of a log that the others split from, or merge into. */
  #advanceOthers(log: LogReplica, placements: readonly Placement[], map: ClusterMap): void {
    const { type, epoch } = (placements[0] as Placement).change as PendingLogChange
    if (type === 'merge') {
      const logs = placements
        .map(({ group }) => group)
        .filter((group) => log.get(group) !== undefined)
      if (logs.length > 0 && log.states.epoch === epoch)
        this.#report(log, { epoch, logs, isMerged: true })
    } else if (log.states.epoch < epoch) {
      const groups = groupsByLog(map)
      const logs = placements.map(({ group, members }) => ({
        partitions: groups.get(group) ?? [],
        members
      }))
      this.#change(log, log.group, { step: 'split', epoch, logs })
    }
  }

  /** For the leader of a new log, or of the source of a merge. */
  #advanceOwn(log: LogReplica, { type, epoch, log: target }: PendingLogChange): void {
    const { states, group } = log
    if (states.release !== undefined) return
    // A new log has ended its split once it has committed an entry, because a majority then has its
    // data. A source that has seen the merge and is not released has cancelled it or resumed.
    if (states.epoch === epoch) this.#report(log, { epoch, logs: [group], isMerged: false })
    else if (type === 'merge' && states.epoch < epoch) this.#advanceTrial(log, epoch, target)
  }

  #advanceTrial(log: LogReplica, epoch: number, target: LogId): void {
    const known = this.#trials.get(log)
    const trial = known?.isFor(epoch) ? known : new MergeTrial(log, epoch, this.#deps)
    this.#trials.set(log, trial)
    const outcome = trial.advance()
    if (outcome === 'passed') this.#change(log, log.group, { step: 'release', epoch, target })
    else if (outcome === 'failed') {
      probe('placement: a merge is cancelled before its release')
      // The log must decide this, or a later leader with an outdated map could still release.
      this.#change(log, log.group, { step: 'refuse', epoch, source: target })
    }
  }

  #advanceRelease(log: LogReplica, release: Release): void {
    const { nodeReplicas, flusher, self } = this.#deps
    const now = nodeReplicas.clock.monotonic()
    const progress = this.#releases.getOrInsertComputed(release, () => ({
      seenAt: now,
      isOffered: false,
      isRefused: false
    }))
    const merge = { epoch: log.states.epoch, source: log.group }
    if (!progress.isOffered && flusher.durableIndex(log) >= release.index) {
      this.#change(log, release.target, { step: 'offer', ...merge, node: self }, (result) => {
        progress.isOffered = result !== undefined
      })
    }
    if (!log.isLeader || now - progress.seenAt < this.#pauseMsMax(log)) return
    if (progress.isRefused) this.#resume(log, merge.epoch)
    else {
      this.#change(log, release.target, { step: 'refuse', ...merge }, (result) => {
        progress.isRefused = result?.type === 'ended'
        if (progress.isRefused) this.#resume(log, merge.epoch)
      })
    }
  }

  #pauseMsMax({ raft, commitMs }: LogReplica): number {
    const { links } = this.#deps.nodeReplicas
    const roundTripsMs = raft.configuration.members.map(({ node }) => links.roundTripMs(node) ?? 0)
    const farthestMs = Math.max(...roundTripsMs)
    // A merge that takes longer is refused, so that the source serves again.
    return REQUEST_HOLD_MS + MERGE_COMMITS_MAX * commitMs + MERGE_ROUND_TRIPS_MAX * farthestMs
  }

  #resume(log: LogReplica, epoch: number): void {
    probe('placement: a merge is refused')
    this.#once(log, 'resume', (done) => log.proposeChange({ step: 'resume', epoch }, done))
  }

  #change(
    log: LogReplica,
    to: LogId,
    change: LogChange,
    onResult?: (result?: Result) => void
  ): void {
    this.#once(log, change.step, (done) => {
      if (to === log.group) return log.proposeChange(change, done)
      this.#deps.send(to, { type: 'change-log', ...change }, (result) => {
        done()
        onResult?.(result)
      })
    })
  }

  #report(
    log: LogReplica,
    end: Omit<Extract<LogReport, { type: 'end-log-changes' }>, 'type'>
  ): void {
    const change = { type: 'end-log-changes', ...end } as const
    this.#once(log, change.type, (done) =>
      this.#deps.send(SYSTEM_GROUP, { type: 'change-cluster', change }, done)
    )
  }

  /** Starts a command unless one of its kind is in flight. A later call repeats one that failed. */
  #once(log: LogReplica, kind: string, start: (done: () => void) => void): void {
    const sending = this.#sending.getOrInsertComputed(log, () => new Set())
    if (sending.has(kind)) return
    sending.add(kind)
    start(() => void sending.delete(kind))
  }
}
