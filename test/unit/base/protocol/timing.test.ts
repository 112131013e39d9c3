import { expect, test } from 'vitest'
import { TIMEOUT_MS_DEFAULT } from '../../../../src/base/protocol/limits.ts'
import * as t from '../../../../src/base/protocol/timing.ts'
import { HEDGE_MS } from '../../../../src/client/routing/calls/call.ts'
import { SILENCE_MS } from '../../../../src/client/routing/links/link-speeds.ts'
import { LISTEN_MS, REMOTE_LISTEN_MS } from '../../../../src/core/mesh/membership/formation.ts'
import { NODE_LIMITS } from '../../../../src/core/runtime/limits.ts'

// A node notices that a time has passed at its next tick, so most of these sums include one.

const LONGEST_ELECTION_MS = 2 * t.ELECTION_MS
const STATUS_GAP_MS = t.STATUS_MS + t.TICK_MS
/** A back-off has up to a tick of jitter, and the node with the higher id waits a round trip. */
const DIAL_GAP_MS = t.REDIAL_MS + 2 * t.TICK_MS + t.ROUND_TRIP_MS

/** What must hold, the time that it needs, and the time that it has. */
const RELATIONS: readonly (readonly [string, number, number])[] = [
  ['three lost heartbeats cause no election', 4 * t.HEARTBEAT_MS, t.ELECTION_MS],
  ['a pre-vote and a vote end before the next election', 2 * t.ROUND_TRIP_MS, t.ELECTION_MS],
  [
    'a failover covers the timeout, a pre-vote, a vote and a commit',
    LONGEST_ELECTION_MS + 3 * t.ROUND_TRIP_MS,
    t.FAILOVER_MS
  ],
  ['a call outlasts a failover', t.FAILOVER_MS + t.REPLY_MS, TIMEOUT_MS_DEFAULT],
  [
    'a step of two-phase commit outlasts a failover',
    t.FAILOVER_MS + t.ROUND_TRIP_MS,
    NODE_LIMITS.stepMsMax
  ],
  [
    'a client learns that a step has timed out',
    NODE_LIMITS.stepMsMax + 2 * t.ROUND_TRIP_MS,
    TIMEOUT_MS_DEFAULT
  ],
  [
    'a held request is answered before its client tries another node',
    t.REQUEST_HOLD_MS + t.TICK_MS + t.ROUND_TRIP_MS,
    HEDGE_MS
  ],
  [
    'a delayed request can still commit',
    t.REQUEST_DELAY_MS_MAX + t.TICK_MS + 2 * t.ROUND_TRIP_MS,
    TIMEOUT_MS_DEFAULT
  ],
  ['a cheap retry follows the reply', t.ROUND_TRIP_MS + t.TICK_MS, t.QUICK_RETRY_MS],
  ['a punctual status causes no detour', STATUS_GAP_MS + t.TICK_MS, t.DETOUR_MS],
  ['one lost status leaves a node reachable', 2 * STATUS_GAP_MS, t.UNREACHABLE_MS],
  ['one lost sign of life leaves the link of a client open', 2 * STATUS_GAP_MS, SILENCE_MS],
  ['a relay answers before the link is bypassed', t.DETOUR_MS + 2 * t.TICK_MS, t.BYPASS_MS],
  ['a call outlasts a silent link that has a relay', t.BYPASS_MS + t.REPLY_MS, TIMEOUT_MS_DEFAULT],
  ['a link is bypassed before it is dead', t.BYPASS_MS + t.TICK_MS, t.DEAD_LINK_MS],
  [
    'a dead link is replaced before its peer is absent',
    t.DEAD_LINK_MS + STATUS_GAP_MS + DIAL_GAP_MS + 5 * t.ROUND_TRIP_MS,
    t.ABSENT_MS
  ],
  ['an empty node is dialled before it forms a cluster', DIAL_GAP_MS, LISTEN_MS],
  ['the same holds between machines', DIAL_GAP_MS + 4 * t.ROUND_TRIP_MS, REMOTE_LISTEN_MS]
]

test.each(RELATIONS)('%s', (_, neededMs, availableMs) => {
  expect(neededMs).toBeLessThanOrEqual(availableMs)
})

test('every duration is a whole number, because replies and commands encode some of them', () => {
  expect(Object.entries(t).filter(([, value]) => !Number.isInteger(value))).toEqual([])
})

test('the durations that released nodes and clients rely on are unchanged', () => {
  expect({ ...t }).toMatchObject({
    HEARTBEAT_MS: 200,
    ELECTION_MS: 1_000,
    STATUS_MS: 1_000,
    REDIAL_MS: 400,
    SKEW_MS_MAX: 5_000
  })
})
