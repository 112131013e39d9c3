import type { Message } from '../../../src/raft/types.ts'
import { SingleReplica, voters } from './solo.ts'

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
