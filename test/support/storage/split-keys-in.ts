import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { splitKeys } from '../../../src/core/migration/stores/split-keys.ts'
import { readManifest } from '../../../src/core/storage/leveldb/formats/file-formats.ts'
import { currentManifest } from '../../../src/core/storage/leveldb/formats/file-names.ts'

/** The split keys of the store in `directory`, which may be open. */
export const splitKeysIn = (directory: string) =>
  splitKeys(readManifest(readFileSync(join(directory, currentManifest(directory)))))
