import type { Clock } from '../base/platform/clock.ts'
import type { LogFields, Logger } from '../base/platform/logger.ts'
import { groupsByLog } from '../base/protocol/cluster/log-placement.ts'
import type { GroupId } from '../base/protocol/ids.ts'
import { RECENT_MS } from '../base/protocol/timing.ts'
import type { NodeServer } from '../core/server/node.ts'

export const HEALTH_CHECK_MS = 1_000
/** A tick that is this late means that the process was paused. */
const PAUSE_MS = 500
/** A longer sync is logged as slow. */
const SLOW_SYNC_MS = 500
const SLOW_FLUSH_MS = 2_000
/** A group is reported as leaderless after this time. A normal election takes up to 2 s. */
const LEADERLESS_MS = 5_000
/** More clock skew than this causes a warning, because it makes logs hard to correlate. */
const CLOCK_SKEW_MS = 1_000
/** How long skew must last before the warning. A delayed status message looks like brief skew. */
const CLOCK_SKEW_DELAY_MS = 5_000
/** 80% of the session limit of a partition. */
const SESSIONS_WARNING = 8_000
/** Relays are used briefly whenever a node starts, until it has all its links. */
const RELAYED_MS = 5_000
const LOGGED_GROUPS_MAX = 16

/** How long a check must pass before the recovery is logged. */
const RECOVERY_MS = 3_000

interface HealthCheckOptions {
  readonly warning: string
  readonly recovery: string
  /** How long the check must fail before the warning is logged. Default 0. */
  readonly afterMs?: number
}

/** Polls the node's state once a second and logs changes and problems for the operator. */
export class HealthLog {
  readonly #server: NodeServer
  readonly #logger: Logger
  readonly #clock: Clock
  readonly #checks: ReturnType<typeof createChecks>
  #lastTick: number
  #led = new Set<GroupId>()
  #epoch = 0
  #shed = 0
  #transfers = { sent: 0, failed: 0, received: 0 }

  constructor(server: NodeServer, logger: Logger, clock: Clock) {
    this.#server = server
    this.#logger = logger
    this.#clock = clock
    this.#lastTick = clock.monotonic()
    this.#checks = createChecks(logger)
  }

  tick(): void {
    const now = this.#clock.monotonic()
    const previous = this.#lastTick
    this.#lastTick = now
    const lateMs = now - previous - HEALTH_CHECK_MS
    if (lateMs > PAUSE_MS) {
      this.#logger.log('warn', 'process did not run for a while', { forMs: Math.round(lateMs) })
    }
    this.checkGroups(now)
    this.#checkDisk(now, previous)
    this.#checkLoad(now)
    this.#checkSnapshots()
    this.#checkTime()
    const nodes = this.#server.detector.relayedNodes
    this.#checks.relays.update(now, nodes.length > 0, () => ({ nodes }))
    const { offsetMs } = this.#server.time
    this.#checks.clock.update(now, Math.abs(offsetMs ?? 0) > CLOCK_SKEW_MS, () => ({ offsetMs }))
  }

  #checkTime(): void {
    const { stepMs, correctionMs } = this.#server.time.takeAdjustments()
    if (stepMs !== 0) {
      const effect = 'TTLs are not affected: they use elapsed time'
      this.#logger.log('warn', 'system clock jumped', { byMs: stepMs, effect })
    }
    if (correctionMs !== 0) {
      this.#logger.log('warn', 'cluster time corrected to match the other nodes', {
        byMs: correctionMs
      })
    }
  }

  #checkMap(): void {
    const { map } = this.#server.membership
    if (map === undefined || map.epoch === this.#epoch) return
    this.#epoch = map.epoch
    // As in the status, the log of the system group does not count.
    const fields = { epoch: map.epoch, nodes: map.nodes.length, logs: groupsByLog(map).size - 1 }
    this.#logger.log('info', 'cluster map updated', fields)
  }

  /**
   * Logs map and leadership changes. It also runs just before the node reports that it is ready.
   */
  checkGroups(now = this.#clock.monotonic()): void {
    this.#checkMap()
    const led = new Set<GroupId>()
    const leaderless: GroupId[] = []
    let sessionsMax = { group: 0, sessions: 0 }
    for (const { group, raft, state, clock } of this.#server.nodeReplicas.replicas()) {
      const { role, leader } = raft.status
      if (role === 'leader') led.add(group)
      if (leader === 0) leaderless.push(group)
      const sessions = state.sessions.activeCount(clock.peek())
      if (sessions > sessionsMax.sessions) sessionsMax = { group, sessions }
    }
    const won = [...led].filter((group) => !this.#led.has(group))
    const lost = [...this.#led].filter((group) => !led.has(group))
    this.#led = led
    if (won.length > 0)
      this.#logger.log('info', 'became leader', { ...groupFields(won), leads: led.size })
    if (lost.length > 0) {
      this.#logger.log('info', 'lost leadership', { ...groupFields(lost), leads: led.size })
    }
    const { leaderless: leaderCheck, sessions } = this.#checks
    leaderCheck.update(now, leaderless.length > 0, () => groupFields(leaderless))
    sessions.update(now, sessionsMax.sessions > SESSIONS_WARNING, () => sessionsMax)
  }

  #checkDisk(now: number, previous: number): void {
    const { nodeReplicas, services, diskMonitor, health, deps } = this.#server
    this.#checks.diskSpace.update(now, diskMonitor.level !== 'ok', () => ({
      diskLevel: diskMonitor.level,
      usableBytes: diskMonitor.usableBytes,
      reserveBytes: diskMonitor.reserve.reservedBytes
    }))
    const syncMs = Math.max(
      nodeReplicas.syncAgeMs,
      nodeReplicas.counts.persistSpans.longestFrom(previous)
    )
    this.#checks.sync.update(now, syncMs > SLOW_SYNC_MS, () => ({ syncMs: Math.round(syncMs) }))
    const slowSyncMs = health.slowSyncMsOf(deps.transport.self)
    this.#checks.slowDisk.update(now, slowSyncMs !== undefined, () => ({ syncMs: slowSyncMs }))
    const losesPackets = this.#server.packetLoss.affects(deps.transport.self)
    this.#checks.packetLoss.update(now, losesPackets, () => ({}))
    const flushMs = services.flusher.spans.longestFrom(previous)
    this.#checks.flush.update(now, flushMs > SLOW_FLUSH_MS, () => ({
      flushMs: Math.round(flushMs)
    }))
  }

  #checkLoad(now: number): void {
    const { requestLog, requestHandler, localClient } = this.#server
    const refused = requestLog.shed - this.#shed
    this.#shed = requestLog.shed
    this.#checks.shedding.update(now, refused > 0, () => ({
      refused,
      inside: requestHandler.inFlight,
      insideBytes: requestHandler.inFlightBytes,
      calls: localClient.inFlight
    }))
  }

  #checkSnapshots(): void {
    const { sent, failed } = this.#server.services.snapshots.counts
    const { received } = this.#server.services.incoming.counts
    const previous = this.#transfers
    if (sent + failed + received === previous.sent + previous.failed + previous.received) return
    this.#transfers = { sent, failed, received }
    this.#logger.log('info', 'snapshots transferred', {
      sent: sent - previous.sent,
      failed: failed - previous.failed,
      received: received - previous.received
    })
  }
}

function createChecks(logger: Logger) {
  const check = (warning: string, recovery: string, afterMs = 0): HealthCheck =>
    new HealthCheck(logger, { warning, recovery, afterMs })
  return {
    leaderless: check('partitions without a leader', 'all partitions have a leader', LEADERLESS_MS),
    sync: check('disk syncs are slow', 'disk syncs are back to normal'),
    slowDisk: check('disk is slower than its peers', 'disk keeps up with its peers again'),
    packetLoss: check('network loses packets', 'network no longer loses packets'),
    flush: check('state flushes are slow', 'state flushes are back to normal'),
    diskSpace: check('disk is almost full', 'disk has enough free space again'),
    shedding: check('rejecting requests, node overloaded', 'accepting all requests again'),
    clock: check(
      'clock differs from the other nodes',
      'clock matches the other nodes again',
      CLOCK_SKEW_DELAY_MS
    ),
    relays: check('nodes are reachable only through others', 'no node needs a relay', RELAYED_MS),
    sessions: check('partition is close to its session limit', 'session count is back to normal')
  }
}

function groupFields(groups: readonly GroupId[]): LogFields {
  const sorted = [...groups].sort((a, b) => a - b)
  return { groups: sorted.slice(0, LOGGED_GROUPS_MAX), count: groups.length }
}

/** Logs a warning when a check starts to fail, a reminder every minute, and the recovery. */
export class HealthCheck {
  readonly #logger: Logger
  readonly #options: HealthCheckOptions
  #failingSince: number | undefined
  #lastFailedAt = 0
  #loggedAt: number | undefined

  constructor(logger: Logger, options: HealthCheckOptions) {
    this.#logger = logger
    this.#options = options
  }

  update(now: number, isFailing: boolean, fields: () => LogFields): void {
    if (isFailing) this.#onFailing(now, fields)
    else this.#onPassing(now)
  }

  #onFailing(now: number, fields: () => LogFields): void {
    const { warning, afterMs = 0 } = this.#options
    this.#failingSince ??= now
    this.#lastFailedAt = now
    const forMs = Math.round(now - this.#failingSince)
    const due = this.#loggedAt === undefined ? forMs >= afterMs : now - this.#loggedAt >= RECENT_MS
    if (!due) return
    this.#loggedAt = now
    this.#logger.log('warn', warning, { ...fields(), forMs })
  }

  #onPassing(now: number): void {
    const { recovery } = this.#options
    if (this.#failingSince === undefined || now - this.#lastFailedAt < RECOVERY_MS) return
    const forMs = Math.round(this.#lastFailedAt - this.#failingSince)
    if (this.#loggedAt !== undefined) this.#logger.log('info', recovery, { forMs })
    this.#failingSince = undefined
    this.#loggedAt = undefined
  }
}
