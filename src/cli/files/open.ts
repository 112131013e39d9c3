import type { Files } from '../../files/api.ts'
import { openFiles } from '../../files/files.ts'
import { errorOf, failure } from '../../protocol/errors.ts'
import { withClient } from '../connection.ts'
import type { Invocation } from '../result.ts'

export function withFiles<T>(
  invocation: Invocation,
  work: (files: Files) => Promise<T>
): Promise<T> {
  const { connection, signal, values } = invocation
  const timeout = values.get('timeout') === undefined ? {} : { timeout: connection.timeoutMs }
  return withClient(connection, signal, async (kv) =>
    work(await openFiles(kv, { ...textOption(invocation, 'prefix'), ...timeout, signal }))
  )
}

/** Returns `{ [name]: value }` if the flag was given, and otherwise `{}`. */
export function textOption<N extends string>({ values }: Invocation, name: N) {
  const value = values.get(name)
  return (value === undefined ? {} : { [name]: value }) as { [K in N]?: string }
}

export const noSuchFile = (path: string): Error =>
  errorOf(failure('not_found', `the file ${JSON.stringify(path)} does not exist`))
