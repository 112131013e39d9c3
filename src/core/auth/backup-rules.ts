import { unreachable } from '../../base/platform/assert.ts'
import type { BackupOperation, PurgeBackup } from '../../base/protocol/backup/operation.ts'
import type { BackupQuery } from '../../base/protocol/backup/query.ts'
import { spanOfPrefix } from '../../base/protocol/scan.ts'
import type { Action, Need } from './permissions.ts'

const ADMIN: Need = { permission: 'admin' }

/** Whoever can back up all keys may record that they have. */
export const RECORD_BACKUP: Action = {
  call: 'backup',
  category: 'other',
  excludesVisitors: true,
  needs: [{ permission: 'read', span: spanOfPrefix(new Uint8Array(0)) }]
}

/**
 * A backup needs `read` on its prefix; partitions return no keys outside that prefix. A restore
 * needs `admin`, because it raises the revisions of all keys.
 */
export function backupAction(request: Exclude<BackupOperation, PurgeBackup> | BackupQuery): Action {
  switch (request.type) {
    case 'backup':
    case 'cut':
    case 'rows': {
      const needs = [{ permission: 'read', span: spanOfPrefix(request.prefix) }] as const
      // Audit only the `cut` queries, which a backup sends at its start, and not every page of
      // rows.
      const category = request.type === 'cut' ? 'read' : 'other'
      return { call: 'backup', category, needs, excludesVisitors: true }
    }
    case 'sources':
      return { call: 'watch', category: 'other', needs: [] }
    case 'begin-restore':
      return {
        call: 'restore',
        category: 'change',
        needs: [ADMIN, { permission: 'write', span: spanOfPrefix(request.prefix) }]
      }
    case 'restore': {
      const writes = request.records.map(({ key }): Need => ({ permission: 'write', key }))
      return { call: 'restore', category: 'write', needs: [ADMIN, ...writes] }
    }
    default:
      return unreachable(request)
  }
}
