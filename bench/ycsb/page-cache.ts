import { closeSync, openSync, readdirSync, readSync } from 'node:fs'
import { join } from 'node:path'
import { errorCode } from '../../src/base/platform/errors.ts'
import type { SubjectNode } from './subjects.ts'

const buffer = new Uint8Array(1024 * 1024)

/**
 * Reads the data files of a node, so that a warm workload begins warm. While another subject has
 * its turn, the system may evict them, and some virtual machines do so despite free memory.
 */
export function readIntoPageCache({ directory, logDirectory }: SubjectNode): void {
  for (const entry of readdirSync(directory, { recursive: true, withFileTypes: true })) {
    if (!entry.isFile() || entry.parentPath === logDirectory) continue
    try {
      readAll(join(entry.parentPath, entry.name))
    } catch (error) {
      // A compaction may have removed the file.
      if (errorCode(error) !== 'ENOENT') throw error
    }
  }
}

function readAll(file: string): void {
  const fd = openSync(file, 'r')
  try {
    while (readSync(fd, buffer) > 0);
  } finally {
    closeSync(fd)
  }
}
