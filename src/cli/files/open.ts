import { errorOf, failure } from '../../base/protocol/errors.ts'
import type { Files } from '../../layers/files/api.ts'
import { openFiles } from '../../layers/files/files.ts'
import { withClient } from '../connection.ts'
import type { Invocation } from '../result.ts'

/** Matches the paths that can only name a folder. */
export const FOLDER_SYNTAX = /^\.?$|\/$/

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

export async function isFolder(files: Files, path: string, signal: AbortSignal): Promise<boolean> {
  for await (const _ of files.list(path, { limit: 1, signal })) return true
  return false
}

export async function noSuchFile(files: Files, path: string, signal: AbortSignal): Promise<Error> {
  const message = (await isFolder(files, path, signal))
    ? `${JSON.stringify(path)} is a folder; name one of its files, which "keymesh files list" shows`
    : `the file ${JSON.stringify(path)} does not exist`
  return errorOf(failure('not_found', message))
}
