import { concatBytes, utf8 } from '../bytes.ts'
import { boolean, choice, type ValueOf } from '../encoding/layout.ts'
import { struct } from '../encoding/struct.ts'
import { type UnionOf, variant } from '../encoding/union.ts'
import { KEY } from '../keys/operation.ts'
import type { BarrierId } from './barrier.ts'

export const COPY_TARGETS_SINCE = 8

/** Cursors are outside the copied keys, where a scan or a store of tables would meet them. */
export const CURSORS: Uint8Array = utf8('.copy/')

export const cursorKeyOf = (prefix: Uint8Array): Uint8Array => concatBytes([CURSORS, prefix])

/** The barrier that a copier's transactions carry. It is never raised. */
export const COPIER_BARRIER: BarrierId = 'f'.repeat(32)

/** A prefix that `keymesh copy` writes. Nobody else may change its keys or its cursor. */
export type CopyTarget = ValueOf<typeof COPY_TARGET>
export const COPY_TARGET = struct({
  prefix: KEY,
  /** Whether others may still delete its keys. */
  keep: boolean
})

/**
 * Changes or checks the copy targets of one partition.
 *
 * - `protect` adds the target. It is answered once no prepared transaction will write one of its
 *   keys, and `refused` if another target overlaps it.
 * - `check` changes nothing. The result is `absent` if the partition lacks the target.
 * - `end` removes the target with that prefix. The result is `absent` if there is none.
 */
export type CopyTargetStep = UnionOf<typeof COPY_TARGET_CODECS>
export const COPY_TARGET_CODECS = {
  'copy-target': variant(115, {
    step: choice(['protect', 'check', 'end'], 'unknown step for a copy target'),
    target: COPY_TARGET
  })
}
