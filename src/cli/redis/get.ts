import { errorOf, failure } from '../../base/protocol/errors.ts'
import { DATABASES } from '../../base/protocol/redis/databases.ts'
import { keyPart } from '../../client/calls/arguments.ts'
import { RedisReader } from '../../client/keys/redis.ts'
import { createCallContext } from '../../client/operations/call-context.ts'
import type { RedisEntry } from '../../client/redis/value-types.ts'
import { redisJson } from '../../interfaces/http/json-bytes.ts'
import { InvalidOptions } from '../../node/options.ts'
import { withRouter } from '../connection.ts'
import { parseKey } from '../input.ts'
import { writeStdout } from '../output.ts'
import { type CommandResult, type Invocation, STREAMED, type StreamedResult } from '../result.ts'
import { escapeControls } from '../table.ts'

type Result = CommandResult | StreamedResult

export async function get({
  args: [name = ''],
  values,
  connection,
  signal
}: Invocation): Promise<Result> {
  const key = parseKey(name, values.get('base64url') === true)
  const database = (values.get('database') as number | undefined) ?? 0
  if (database >= DATABASES) {
    throw new InvalidOptions(`--database must be from 0 to ${DATABASES - 1}, not ${database}`)
  }
  const result = await withRouter(
    connection,
    signal,
    async (router): Promise<Result | undefined> => {
      const deps = {
        context: createCallContext(router),
        timeoutMs: connection.timeoutMs,
        pagingCall: '--pages',
        fullKey: keyPart,
        checkOptions: () => ({ signal })
      }
      const reader = new RedisReader(deps, database)
      if (values.get('pages') === true) {
        return await printPages(name, reader.pages(key), values.get('json') === true)
      }
      const entry = await reader.getEntry(key)
      return entry && entryResult(name, entry)
    }
  )
  if (result !== undefined) return result
  throw errorOf(failure('not_found', `database ${database} has no key ${JSON.stringify(name)}`))
}

function entryResult(key: string, entry: RedisEntry): CommandResult {
  return {
    json: () => JSON.parse(redisJson({ key, ...entry })),
    plain: () =>
      entry.type === 'string' ? Buffer.from(entry.value) : escapeControls(redisJson(entry.value))
  }
}

/** Returns undefined if the key does not exist. */
async function printPages(
  key: string,
  pages: AsyncIterable<RedisEntry>,
  isJson: boolean
): Promise<StreamedResult | undefined> {
  let result: StreamedResult | undefined
  for await (const entry of pages) {
    result = STREAMED
    const output = isJson ? redisJson({ key, ...entry }) : entryResult(key, entry).plain()
    if (!(await writeStdout(typeof output === 'string' ? `${output}\n` : output))) break
  }
  return result
}
