import type { Argv, Reply } from '../../../../client/redis/reply.ts'
import type { Command, ServerState } from '../client.ts'

type Definition = Required<Pick<Command, 'arity' | 'runLocally'>> &
  Partial<Pick<Command, 'flags' | 'keys'>>

/** How a node answers `queryNodes`, by the name of the query. */
export type Queries = Readonly<Record<string, (server: ServerState, args: Argv) => Reply[]>>

export function commandGroup(
  group: string,
  definitions: Readonly<Record<string, Definition>>
): Command[] {
  return Object.entries(definitions).map(([name, definition]) => ({
    name,
    group,
    flags: [],
    keys: [0, 0, 0],
    ...definition
  }))
}

export function textReply(text: string): Reply {
  return { kind: 'verbatim', format: 'txt', text }
}
