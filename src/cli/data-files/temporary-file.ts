import { randomUUID } from 'node:crypto'
import { type FileHandle, open, unlink } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { withDiskFault } from './output-file.ts'

/** The file is unlinked, so it disappears when it is closed or the process ends. */
export async function openTemporary(directory = tmpdir()): Promise<FileHandle> {
  const path = join(directory, `keymesh-${randomUUID()}`)
  const handle = await open(path, 'wx+', 0o600)
  await unlink(path)
  return handle
}

export const withTemporaryFault = <T>(content: string, run: () => Promise<T>): Promise<T> =>
  withDiskFault(`copy ${content} to ${tmpdir()} (see TMPDIR)`, run)
