import { unreachable } from '../../base/platform/assert.ts'
import type { BarrierStep } from '../../base/protocol/backup/barrier.ts'
import { type CopyTargetStep, cursorKeyOf } from '../../base/protocol/backup/copy-target.ts'
import {
  type BackupOperation,
  type BackupRef,
  isHoldStep,
  type PurgeBackup,
  type RewindBackup
} from '../../base/protocol/backup/operation.ts'
import type { BackupQuery } from '../../base/protocol/backup/query.ts'
import type { SealStep } from '../../base/protocol/backup/seal.ts'
import { spanOfPrefix } from '../../base/protocol/reads/scan.ts'
import type { Action, Need } from './permissions.ts'
import { scannedPartitionsOf } from './rate-limits.ts'

const ADMIN: Need = { permission: 'admin' }

/** Whoever can back up all keys may record that they have. */
export const RECORD_BACKUP: Action = {
  call: 'backup',
  category: 'other',
  excludesVisitors: true,
  needs: [{ permission: 'read', span: spanOfPrefix(new Uint8Array(0)) }]
}

/**
 * A backup or snapshot needs `read` on its prefix; partitions return no keys outside it. A restore
 * needs `admin`, because it raises the revisions of all keys.
 */
export function backupAction(
  request:
    | Exclude<BackupOperation, PurgeBackup | RewindBackup>
    | BackupQuery
    | BarrierStep
    | SealStep
    | CopyTargetStep
): Action {
  switch (request.type) {
    case 'backup':
      if (isHoldStep(request)) return { call: 'standby', category: 'other', needs: [ADMIN] }
      return readAction(request.isSnapshot ? 'snapshot' : 'backup', request)
    case 'close':
      return readAction('snapshot', request)
    // Audit only the `cut` queries, which are sent at the start, and not every page of rows.
    case 'cut':
      return { ...readAction('backup', request), category: 'read' }
    case 'rows':
      return readAction('backup', request)
    case 'scan':
      return {
        ...readAction('snapshot read', request),
        scannedPartitions: scannedPartitionsOf(request)
      }
    case 'keys':
      return readAction('snapshot read', request)
    case 'sources':
      return { call: 'watch', category: 'other', needs: [] }
    case 'seal':
      if ('epoch' in request) return { call: 'standby', category: 'change', needs: [ADMIN] }
      // Every backup of a prefix asks whether the cluster is a standby.
      return { call: 'standby', category: 'other', needs: [] }
    case 'begin-restore':
      return {
        call: 'restore',
        category: 'change',
        needs: [ADMIN, { permission: 'write', span: spanOfPrefix(request.prefix) }]
      }
    case 'barrier': {
      const spans = request.prefixes.map(spanOfPrefix)
      const writes = spans.map((span): Need => ({ permission: 'write', span }))
      const category = request.step === 'raise' ? 'write' : 'other'
      return { call: 'restore', category, needs: [ADMIN, ...writes] }
    }
    case 'copy-target': {
      const { step, target } = request
      const needs: readonly Need[] = [
        { permission: 'write', span: spanOfPrefix(target.prefix) },
        { permission: 'write', key: cursorKeyOf(target.prefix) }
      ]
      const category = step === 'check' ? 'other' : 'write'
      return { call: `${step} copy`, category, needs, excludesVisitors: true }
    }
    case 'restore': {
      const writes = request.records.map(({ key }): Need => ({ permission: 'write', key }))
      return { call: 'restore', category: 'write', needs: [ADMIN, ...writes] }
    }
    default:
      return unreachable(request)
  }
}

function readAction(call: string, { prefix }: BackupRef): Action {
  const needs = [{ permission: 'read', span: spanOfPrefix(prefix) }] as const
  return { call, category: 'other', needs, excludesVisitors: true }
}
