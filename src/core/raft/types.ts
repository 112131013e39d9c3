import type { Random } from '../../base/platform/random.ts'
import type { Member } from '../../base/protocol/cluster/map.ts'
import type { LogId, ReplicaId } from '../../base/protocol/ids.ts'

export type Term = number
export type Index = number

/** `empty` is the no-op entry that a new leader appends. */
export type EntryKind = 'command' | 'configuration' | 'empty'

export interface Entry {
  readonly index: Index
  readonly term: Term
  readonly kind: EntryKind
  /** Encoded by the proposer. Raft never copies it. */
  readonly data: Uint8Array
}

/** The persistent state: the current term, and the vote cast in it (0 for none). */
export interface HardState {
  readonly term: Term
  readonly vote: ReplicaId
}

/** The members of the group. A configuration takes effect as soon as it is appended. */
export interface Configuration {
  readonly members: readonly Member[]
  /** Set during joint consensus. A member is then a `voter` if it is in either half. */
  readonly joint?: JointVoters
}

/** Elections, commits and reads need a majority of each half (Raft paper, section 6). */
export interface JointVoters {
  readonly outgoing: readonly ReplicaId[]
  readonly incoming: readonly ReplicaId[]
}

/** The last entry that a snapshot covers, and the configuration in effect at that entry. */
export interface SnapshotMetadata {
  readonly index: Index
  readonly term: Term
  readonly configuration: Configuration
}

/** The durable log of one group, as Raft reads it. Synchronous; storage implements it. */
export interface StableLog {
  /** Reads entries in [from, to), stopping at `bytesMax`. Always returns at least one entry. */
  entries(from: Index, to: Index, bytesMax: number): readonly Entry[]
}

/** What damage to its stored log has cost a replica; see loss.ts. */
export interface Loss {
  /** The replica may have stored a later term or vote than it has now. */
  readonly isTermLost: boolean
  /** The log was at most as up to date as one that ends with this entry. */
  readonly lastIndex: Index
  readonly lastTerm: Term
}

/** The state recovered at startup. The entries in (snapshot.index, lastIndex] are in `stable`. */
export interface RaftStart {
  readonly hardState: HardState
  readonly snapshot: SnapshotMetadata
  /** The [first index, term] of each run of equal terms after the snapshot, ascending. */
  readonly termRuns: readonly (readonly [Index, Term])[]
  readonly lastIndex: Index
  /** The configuration entries after the snapshot, ascending. */
  readonly configurations: readonly (readonly [Index, Configuration])[]
  /** The durable applied index, at least snapshot.index. It is also the initial commit index. */
  readonly applied: Index
  readonly stable: StableLog
  readonly loss?: Loss | undefined
}

export interface RaftOptions {
  readonly group: LogId
  readonly self: ReplicaId
  readonly random: Random
  /** Election timeouts are random in [electionTicks + 1, 2 * electionTicks]. */
  readonly electionTicks: number
  readonly heartbeatTicks: number
  /** The size limit of the entries in one append message. A single entry may exceed it. */
  readonly appendBytesMax: number
  /** Unacknowledged append messages per follower. */
  readonly inflightAppendsMax: number
  /** Unacknowledged entry bytes per follower. */
  readonly inflightBytesMax: number
  /** Proposals are refused while this many bytes are uncommitted. */
  readonly uncommittedBytesMax: number
  /** The size of the recent entries that are cached in memory. */
  readonly tailBytesMax: number
  /** A preferred leader uses shorter election timeouts. */
  readonly preferred: boolean
  /** True in a single-node cluster, where the only voter campaigns on its first tick. */
  readonly isOnlyNode?: boolean
  /** While this holds, a candidate wins only with the votes of all voters. */
  readonly needsAllVotes?: () => boolean
  /** While this holds, the replica starts no election, even if it is the only voter. */
  readonly mayBeOutdated?: () => boolean
}

interface Envelope {
  readonly from: ReplicaId
  readonly to: ReplicaId
  /** The sender's term; for a pre-vote the term it would campaign in. */
  readonly term: Term
}

export type Message = Envelope &
  (
    | {
        readonly type: 'append'
        readonly previousIndex: Index
        readonly previousTerm: Term
        readonly commit: Index
        /** Consecutive from previousIndex + 1. */
        readonly entries: readonly Entry[]
      }
    /** After a rejection, `hintIndex` and `hintTerm` name the last entry that may match. */
    | {
        readonly type: 'append-reply'
        readonly rejected: boolean
        /**
         * On success, the last index that matches the leader's log and is durable.
         * On rejection, the `previousIndex` of the rejected append.
         */
        readonly index: Index
        readonly hintIndex: Index
        readonly hintTerm: Term
      }
    | { readonly type: 'heartbeat'; readonly commit: Index }
    | { readonly type: 'heartbeat-reply' }
    | {
        readonly type: 'vote' | 'pre-vote'
        readonly lastIndex: Index
        readonly lastTerm: Term
        /** The leader requested this election, so voters may vote even if it is still active. */
        readonly transfer: boolean
      }
    | { readonly type: 'vote-reply' | 'pre-vote-reply'; readonly rejected: boolean }
    | { readonly type: 'timeout-now' }
  )

/** What the driver has measured on the links to the other replicas. It affects only timeouts. */
export interface ReplicaLinks {
  /** By what factor, at least 1, to extend a wait for `replica`. Undefined if it is unreachable. */
  slowdownOf(replica: ReplicaId): number | undefined
  /** How long a sync of its disk usually takes. */
  syncTicksOf(replica: ReplicaId): number
  /** Whether `replica` may have been silent for `ticks` only because other data is ahead. */
  mayBeDelayed(replica: ReplicaId, ticks: number): boolean
}

export type Input =
  /**
   * With `sendsHeartbeats`, a leader sends its heartbeats now and restarts their interval. With
   * `isPassive`, a follower starts no election, but stops waiting for a silent leader and votes,
   * and a leader does not leave a joint configuration.
   */
  | {
      readonly type: 'tick'
      readonly sendsHeartbeats?: boolean
      readonly isPassive?: boolean
      readonly links?: ReplicaLinks
      /** The members that the group is to have. */
      readonly planned?: readonly Member[] | undefined
    }
  | { readonly type: 'receive'; readonly message: Message }
  /** Starts a pre-vote now, without waiting for the election timeout. */
  | { readonly type: 'campaign' }
  /** The batch of a Ready is durable. `index` and `term` identify its last entry. */
  | {
      readonly type: 'persisted'
      readonly hardState: HardState | undefined
      readonly index: Index
      readonly term: Term
    }
  /** The leader of `term` has committed its own entry at `index`, which this log may lack. */
  | { readonly type: 'committed'; readonly index: Index; readonly term: Term }
  /** The leader's process has exited: its link closed and a redial was refused. */
  | { readonly type: 'leader-gone' }
  /** Transfers leadership once `to` has caught up. Aborted after one election timeout. */
  | { readonly type: 'transfer'; readonly to: ReplicaId }
  /** Whether the follower `from` may be deferred; see deferral.ts. */
  | { readonly type: 'deferral-consent'; readonly from: ReplicaId; readonly consents: boolean }
  /** Until they are released, new entries go only to a quorum that has all committed ones. */
  | { readonly type: 'defer-followers' }
  | { readonly type: 'release-followers' }
  /** Gives up leadership, for example because the state is damaged. */
  | { readonly type: 'step-down' }
  | {
      readonly type: 'snapshot-sent'
      readonly to: ReplicaId
      readonly ok: boolean
      readonly index: Index
    }
  /** A snapshot from the leader has been installed and is durable. */
  | {
      readonly type: 'snapshot-received'
      readonly from: ReplicaId
      readonly term: Term
      readonly snapshot: SnapshotMetadata
    }
  /** The removal of `replica` is committed, although this log may not show it. */
  | { readonly type: 'member-removed'; readonly replica: ReplicaId }
  /** The state is durable up to `snapshot`, so the log can be compacted up to there. */
  | { readonly type: 'compact'; readonly snapshot: SnapshotMetadata }

/**
 * The work that the driver must do, in this order:
 * 1. Write `reset`, then `entries` and `hardState`, to the log in one batch.
 * 2. Send `messages` without waiting for the write.
 * 3. Once the batch is durable, send `messagesAfterPersist` and step `persisted`.
 * 4. Apply `committed` in order. These entries are already durable locally, so the flushed state
 *    is never ahead of the log.
 */
export interface Ready {
  /** Discard all entries and continue the log after this snapshot. */
  readonly reset: SnapshotMetadata | undefined
  readonly hardState: HardState | undefined
  /** Entries to persist. Stored entries at or after `entries[0].index` must be discarded. */
  readonly entries: readonly Entry[]
  readonly messages: readonly Message[]
  readonly messagesAfterPersist: readonly Message[]
  readonly committed: readonly Entry[]
  /** Followers whose next entry is no longer in the log: send each a snapshot. */
  readonly snapshotsNeeded: readonly ReplicaId[]
}

export type Role = 'follower' | 'pre-candidate' | 'candidate' | 'leader'

export interface Status {
  readonly role: Role
  readonly term: Term
  /** 0 if no leader is known. */
  readonly leader: ReplicaId
  readonly commit: Index
  readonly firstIndex: Index
  readonly lastIndex: Index
  readonly configuration: Configuration
  /** The leader has committed an entry in its term, so its commit index is up to date. */
  readonly committedInTerm: boolean
  /** A leadership transfer is in progress; proposals are refused. */
  readonly transferring: boolean
}

export type ProposalResult =
  | { readonly accepted: true; readonly index: Index; readonly term: Term }
  /** Nothing was appended. */
  | {
      readonly accepted: false
      readonly reason: 'not-leader' | 'overloaded' | 'transferring' | 'change-refused'
    }
