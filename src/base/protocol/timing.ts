// The durations that several mechanisms share, and what they are derived from. Users cannot set
// them. A duration that belongs to one mechanism stays beside its code.

import { TIMEOUT_MS_DEFAULT } from './limits.ts'

/** A node does its periodic work at this interval. */
export const TICK_MS = 100
export const HEARTBEAT_TICKS = 2
/** An election begins after one to two times this many ticks without a leader. */
export const ELECTION_TICKS = 10
export const HEARTBEAT_MS = HEARTBEAT_TICKS * TICK_MS
export const ELECTION_MS = ELECTION_TICKS * TICK_MS
/** A failed leader is replaced within this time: the longest election timeout, and the votes. */
export const FAILOVER_MS = 3 * ELECTION_MS
/** The pause before failed work is tried again, often under a new leader. */
export const RETRY_MS = ELECTION_MS
/** The same if an attempt is cheap. */
export const QUICK_RETRY_MS = RETRY_MS / 2
/** The longest pause before an address that does not answer is dialled again. */
export const REDIAL_MS = 4 * TICK_MS
/** How long a node holds a request back. Released clients try another node after ELECTION_MS. */
export const REQUEST_HOLD_MS = ELECTION_MS / 2

/** Time limits suit round trips up to this. `LinkTimes.slowdown` extends them on longer links. */
export const ROUND_TRIP_MS = 300
/** The wait for a peer's reply, which may be sent at its next tick and resent by TCP. */
export const REPLY_MS = 3 * ROUND_TRIP_MS + TICK_MS
/** The same if the peer must first commit, read its disk or ask other nodes. */
export const SLOW_REPLY_MS = 2 * REPLY_MS
/** The longest deliberate delay of a request, after which it can still finish in time. */
export const REQUEST_DELAY_MS_MAX = TIMEOUT_MS_DEFAULT - SLOW_REPLY_MS
/** A commit within one region takes less than this. Batches do not wait for slower commits. */
export const LOCAL_COMMIT_MS = 25

/** Nodes send each other a status at this interval. A long link does not widen the gaps. */
export const STATUS_MS = 1_000
/** The interval of the periodic checks that are too costly for every tick. */
export const CHECK_MS = STATUS_MS
/** After a start or a new link, the nodes have each other's reports within this time. */
export const SETTLE_MS = 3 * STATUS_MS
/** After this silence, a link has missed a status, and its frames also go through a relay. */
export const DETOUR_MS = STATUS_MS + 2 * TICK_MS
/** After this silence, which outlasts a lost packet, a link is closed if the relay works. */
export const BYPASS_MS = DETOUR_MS + ROUND_TRIP_MS
/** A peer that is silent for this long is unreachable. */
export const UNREACHABLE_MS = 2.5 * STATUS_MS
/** After this silence, its link is closed in any case. */
export const DEAD_LINK_MS = 5 * STATUS_MS
/** After this silence, work stops waiting for the peer, because a new link would be up by now. */
export const ABSENT_MS = 2 * DEAD_LINK_MS

/** Clocks that are further apart than this disagree. */
export const SKEW_MS_MAX = 5_000
/** The interval at which sizes on disk are estimated. */
export const MEASURE_MS = 10_000
/** An event counts as recent for this long. A warning is not repeated while it is recent. */
export const RECENT_MS = 60_000
/** The longest wait before a costly attempt, such as a merge or a copy, is repeated. */
export const BACKOFF_MS_MAX = 600_000
