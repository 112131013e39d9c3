import { type Argv, isArrayReply, type Reply } from '../../../../client/redis/reply.ts'
import type { Command, ServerState } from '../client.ts'

type Definition = Required<Pick<Command, 'arity' | 'runLocally'>> &
  Partial<Pick<Command, 'flags' | 'keys'>>

/** How a node answers `queryCluster`, by the name of the query. */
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

/** Concatenates the answers of all reachable nodes that serve the Redis protocol. */
export async function queryCluster<Item extends Reply>(
  { executor }: ServerState,
  query: Argv
): Promise<Item[]> {
  const answers = await new Promise<readonly Reply[]>((resolve) =>
    executor.queryNodes(query, resolve)
  )
  return answers.filter(isArrayReply).flat() as Item[]
}

export function textReply(text: string): Reply {
  return { kind: 'verbatim', format: 'txt', text }
}

export function fieldsReply(fields: Readonly<Record<string, Reply>>): Reply {
  return { kind: 'map', items: Object.entries(fields).flat() }
}
