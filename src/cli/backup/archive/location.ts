import { existsSync, statSync } from 'node:fs'
import type { ArchiveStore } from '../../../layers/archive/store.ts'
import { InvalidOptions } from '../../../node/options.ts'
import { isStandardOutput } from '../../data-files/output-file.ts'
import { DirectoryStore } from './directory-store.ts'

export const isUrl = (location: string): boolean => /^(s3:\/|[a-z][a-z\d+]+:\/\/)/i.test(location)

const isDirectory = (path: string): boolean => existsSync(path) && statSync(path).isDirectory()

/** Whether the arguments name an archive instead of backup files. Throws InvalidOptions. */
export function namesArchive(args: readonly string[]): boolean {
  const isArchive = (path: string) => isUrl(path) || isDirectory(`${path}/changes`)
  if (!args.some(isArchive)) return false
  if (args.length === 1) return true
  throw new InvalidOptions('an archive must be the only argument')
}

/** Rejects with InvalidOptions. */
export async function openStore(location: string, signal?: AbortSignal): Promise<ArchiveStore> {
  if (/^s3:\/\//i.test(location))
    return await (await import('./s3-store.ts')).openS3Store(location, signal)
  const forms = 'an archive is a directory or s3://BUCKET/FOLDER'
  if (isUrl(location) || /^s3:/i.test(location))
    throw new InvalidOptions(`${forms}; for a server other than AWS, also set AWS_ENDPOINT_URL`)
  const isFile = isStandardOutput(location) || (existsSync(location) && !isDirectory(location))
  if (location === '' || isFile) throw new InvalidOptions(`${forms}, not the file "${location}"`)
  return new DirectoryStore(location)
}
