import { formatRoundedSize } from '../../base/platform/units.ts'
import { jsonBytes } from '../../interfaces/http/json-bytes.ts'
import type { BackupSummary } from '../../layers/backup-files/create.ts'
import { describeScope } from '../../layers/backup-files/scope.ts'
import { quoteKey } from '../../layers/loading/selection.ts'
import { formatCount } from '../progress.ts'
import { escapeControls } from '../table.ts'

export interface FileReport extends BackupSummary {
  readonly name: string
  readonly size: number
  readonly hasUsers: boolean
}

export function reportJson({ name, size, header, counts, hasUsers }: FileReport): object {
  return {
    file: name,
    id: header.id,
    cluster: header.cluster,
    time: new Date(header.time).toISOString(),
    prefix: jsonBytes(header.prefix),
    ...(header.scope && { [header.scope.kind]: header.scope.name }),
    since: header.base?.path ?? null,
    keys: counts.put,
    deleted: counts.delete,
    users: hasUsers,
    bytes: size
  }
}

export function reportLine({ name, size, header, counts, hasUsers }: FileReport): string {
  const { base, prefix, scope, time } = header
  const facts = [
    base === undefined
      ? `full backup of ${formatCount(counts.put, 'key')}`
      : `${formatCount(counts.put, 'changed key')} and ` +
        `${formatCount(counts.delete, 'deletion')} since ${base.path}`,
    ...(scope ? [describeScope(scope)] : []),
    ...(prefix.length > 0 ? [`prefix ${quoteKey(prefix)}`] : []),
    ...(hasUsers ? ['with users'] : []),
    ...(!hasUsers && prefix.length === 0 && !scope ? ['without users'] : []),
    formatRoundedSize(size),
    `as of ${new Date(time).toISOString()}`
  ]
  return escapeControls(`${name}: ${facts.join(', ')}`)
}
