import type { StoreMigration } from '../../storage/leveldb/repair/safe-level.ts'
import { compactingOldTables } from './old-tables.ts'
import { repairSplitKeys } from './split-key-repair.ts'

/** Removes what versions 1 and 2 have left in a store by holding LevelDB snapshots open. */
export const OLD_STORES: StoreMigration = { repair: repairSplitKeys, wrap: compactingOldTables }
