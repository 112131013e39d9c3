import { COMMIT_MUTANTS } from './commit.ts'
import { DURABILITY_MUTANTS } from './durability.ts'
import { LOCK_TABLE_MUTANTS } from './lock-table.ts'
import { LOCK_MUTANTS } from './locks.ts'
import type { Mutant } from './mutant.ts'
import { OTHER_MUTANTS } from './others.ts'
import { RAFT_MUTANTS } from './raft.ts'
import { VALIDATION_MUTANTS } from './validation.ts'

export const MUTANTS: readonly Mutant[] = [
  ...RAFT_MUTANTS,
  ...COMMIT_MUTANTS,
  ...VALIDATION_MUTANTS,
  ...LOCK_TABLE_MUTANTS,
  ...LOCK_MUTANTS,
  ...DURABILITY_MUTANTS,
  ...OTHER_MUTANTS
]
