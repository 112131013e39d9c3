import { seededRandom } from '../../../../src/base/platform/random.ts'
import type { Member } from '../../../../src/base/protocol/cluster/map.ts'
import { encodeConfiguration } from '../../../../src/core/raft/codec.ts'
import { Raft } from '../../../../src/core/raft/raft.ts'
import type {
  Entry,
  EntryKind,
  HardState,
  Index,
  JointVoters,
  Message,
  RaftOptions,
  Ready,
  SnapshotMetadata,
  Term
} from '../../../../src/core/raft/types.ts'
import { LogImage } from '../../../support/raft/disk.ts'
import { LIMITS } from '../../../support/raft/limits.ts'

type Body<M> = M extends unknown ? Omit<M, 'from' | 'to'> : never
export type MessageBody = Body<Message>

/** Replica 1 on its own. The test plays its peers and decides when writes are durable. */
export class SingleReplica {
  readonly raft: Raft
  readonly disk: LogImage
  readonly unsynced: Ready[] = []
  /** The messages sent since the last `takeSent`. */
  sent: Message[] = []
  readonly committed: Entry[] = []

  constructor(setup: {
    readonly members: readonly Member[]
    readonly joint?: JointVoters
    /** Terms of entries 2, 3, … */
    readonly log?: readonly Term[]
    readonly hardState?: HardState
    readonly options?: Partial<RaftOptions>
  }) {
    const { members, joint, log = [], hardState, options } = setup
    const configuration = joint === undefined ? { members } : { members, joint }
    const snapshot: SnapshotMetadata = { index: 1, term: 1, configuration }
    this.disk = new LogImage(hardState ?? { term: log.at(-1) ?? 1, vote: 0 }, snapshot)
    this.disk.list = log.map((term, i) => entry(i + 2, term))
    this.raft = new Raft(
      {
        group: 1,
        self: 1,
        random: seededRandom('solo'),
        ...LIMITS,
        ...options
      },
      this.disk.start(1, this.disk)
    )
  }

  receive(from: number, body: MessageBody): void {
    this.raft.step({ type: 'receive', message: { ...body, from, to: 1 } as Message })
  }

  tick(count: number): void {
    for (let i = 0; i < count; i++) this.raft.step({ type: 'tick' })
  }

  /** Handles all Ready values and returns the last. Their writes wait for `sync`. */
  drain(): Ready | undefined {
    let last: Ready | undefined
    for (let ready = this.raft.ready(); ready !== undefined; ready = this.raft.ready()) {
      this.disk.write(ready)
      this.sent.push(...ready.messages)
      this.committed.push(...ready.committed)
      this.unsynced.push(ready)
      last = ready
    }
    return last
  }

  /** Makes all pending writes durable, including those that this triggers. */
  sync(): void {
    this.drain()
    for (let ready = this.unsynced.shift(); ready !== undefined; ready = this.unsynced.shift()) {
      this.sent.push(...ready.messagesAfterPersist)
      const last = ready.entries.at(-1) ?? ready.reset
      const { index, term } = last ?? { index: 0, term: 0 }
      this.raft.step({ type: 'persisted', hardState: ready.hardState, index, term })
      this.drain()
    }
  }

  /** Syncs, then returns the messages sent since the last call. */
  takeSent(): Message[] {
    this.sync()
    const { sent } = this
    this.sent = []
    return sent
  }

  /** Becomes leader of the next term with the votes of all other voters. */
  lead(): void {
    this.raft.step({ type: 'campaign' })
    const { configuration } = this.raft.status
    const others = configuration.members.filter((it) => it.voter && it.replica !== 1)
    this.sync()
    const term = this.raft.status.term + 1
    for (const { replica } of others) {
      this.receive(replica, { type: 'pre-vote-reply', term, rejected: false })
    }
    this.sync()
    for (const { replica } of others) {
      this.receive(replica, { type: 'vote-reply', term, rejected: false })
    }
    this.takeSent()
  }

  /** A follower acknowledges everything up to `index`, in our term. */
  acknowledge(from: number, index: Index): void {
    const { term } = this.raft.status
    const nothing = { hintIndex: 0, hintTerm: 0 }
    this.receive(from, { type: 'append-reply', term, rejected: false, index, ...nothing })
  }
}

export function entry(index: Index, term: Term, kind: EntryKind = 'command'): Entry {
  return { index, term, kind, data: new Uint8Array([index & 255]) }
}

export function configurationEntry(index: Index, term: Term, members: readonly Member[]): Entry {
  return { index, term, kind: 'configuration', data: encodeConfiguration({ members }) }
}

/** `count` voters, replicas 1, 2, … */
export const voters = (count: number): Member[] =>
  Array.from({ length: count }, (_, i) => ({ replica: i + 1, node: `n${i + 1}`, voter: true }))

export const three = voters(3)
export const bytes = (length: number): Uint8Array => new Uint8Array(length)
export const appends = (messages: readonly Message[]): Extract<Message, { type: 'append' }>[] =>
  messages.filter((message) => message.type === 'append')

/** The leader of three replicas whose followers have caught up. */
export function idleLeader(
  setup: Partial<ConstructorParameters<typeof SingleReplica>[0]> = {}
): SingleReplica {
  const solo = new SingleReplica({ members: three, ...setup })
  solo.lead()
  const { lastIndex, configuration } = solo.raft.status
  for (const { replica } of configuration.members) {
    if (replica !== 1) solo.acknowledge(replica, lastIndex)
  }
  solo.takeSent()
  solo.tick(1)
  solo.takeSent()
  return solo
}
