import type { GroupId } from '../../../base/protocol/ids.ts'
import type { KeyCount } from '../../../base/protocol/inspection/api.ts'
import { spanOfPrefix } from '../../../base/protocol/reads/scan.ts'
import { keyText } from '../../../core/state/rows/row-keys.ts'
import { byKey, FirstItems } from '../ordering.ts'
import {
  type EntryRow,
  type FolderRow,
  type KeyText,
  keyBytes,
  type ListFilter
} from '../queries.ts'
import type { Survey } from './survey.ts'

/** How many rows each of the two rounds of `countFolders` may read, over all folders. */
const COUNTED_ROWS_MAX = 16_384
/** Opening a partition for a read costs about as much as this many rows. */
const ROWS_PER_READ = 24
/** A sample of this many keys has a standard error of about 4 %. */
const SAMPLE_KEYS = 600
const ACCURACIES = ['exact', 'estimate', 'at-least'] as const

export interface FolderPage {
  readonly folders: readonly (KeyCount & { readonly key: KeyText })[]
  readonly entries: readonly EntryRow[]
  readonly total: KeyCount
  /** The start of the next page. */
  readonly next: KeyText | undefined
  /** Set if `partialAfterMs` has ended the listing early. */
  readonly missingPartitions?: number
}

/** Lists one page of a folder. `groups` must include every group that can hold keys under it. */
export async function readFolder(
  survey: Survey,
  groups: readonly GroupId[],
  filter: ListFilter
): Promise<FolderPage> {
  const { prefix, start, end } = filter
  const limit = filter.limit + 1
  const reports = await survey.everyGroup(groups, 'list', (own) => ({
    ...filter,
    limit,
    groups: own
  }))
  const merged = new FirstItems<EntryRow | FolderRow>(limit, byKey)
  for (const row of reports.flatMap(({ rows }) => rows)) {
    const known = merged.add(row)
    if (known !== undefined && 'groups' in known && 'groups' in row)
      known.groups.push(...row.groups)
  }
  const next = merged.bound?.key
  const rows = merged.items.slice(0, filter.limit)
  const entries = rows.filter((row) => 'size' in row)
  const found = rows.filter((row) => 'groups' in row)
  const unfinished = reports.reduce((sum, report) => sum + report.unfinished, 0)
  if (unfinished > 0) return partialPage(entries, found, unfinished)
  const prefixEnd = keyText(spanOfPrefix(keyBytes(prefix)).end ?? new Uint8Array(0))
  const isWhole = next === undefined && start === prefix && end === prefixEnd
  const [folders, [counted]] = await Promise.all([
    countFolders(survey, found),
    countFolders(survey, isWhole || prefix === '' ? [] : [{ key: prefix, groups: [...groups] }])
  ])
  const shown = sumOf([...folders, { keys: entries.length, accuracy: 'exact' }])
  const stored = sumOf(reports.map(({ keys }) => ({ keys, accuracy: 'exact' })))
  return {
    // Fit estimates to the total number of keys only in the root folder. Elsewhere, that could
    // reveal the total to a caller who may not list all keys.
    folders: prefix === '' ? reduceEstimates(folders, shown.keys - stored.keys) : folders,
    entries,
    next,
    total: totalOf(shown, isWhole, prefix === '' ? stored : counted)
  }
}

/** Takes `excess` keys from the estimated folders, in proportion to their sizes. */
export function reduceEstimates(folders: FolderPage['folders'], excess: number) {
  if (excess <= 0) return folders
  const share = 1 - excess / sumOf(folders.filter(({ accuracy }) => accuracy === 'estimate')).keys
  return folders.map((folder) =>
    folder.accuracy === 'estimate'
      ? { ...folder, keys: Math.max(1, Math.floor(folder.keys * share)) }
      : folder
  )
}

/** A partial page has no cursor, because continuing from it would skip the missing rows. */
function partialPage(
  entries: readonly EntryRow[],
  found: readonly FolderRow[],
  missingPartitions: number
): FolderPage {
  const accuracy = 'at-least' as const
  const folders = found.map(({ key, groups }) => ({ key, keys: groups.length, accuracy }))
  const total = sumOf([...folders, { keys: entries.length, accuracy }])
  return { folders, entries, total, next: undefined, missingPartitions }
}

function totalOf(shown: KeyCount, isWhole: boolean, counted: KeyCount | undefined): KeyCount {
  if (counted === undefined || (isWhole && shown.accuracy === 'exact')) return shown
  const { keys, accuracy } = counted
  return { keys: accuracy === 'exact' ? keys : Math.max(keys, shown.keys), accuracy }
}

/**
 * Counts the keys of each folder, first in one partition to estimate the cost. If a full count
 * costs too much, extrapolates from a few partitions, since hashing spreads keys evenly.
 */
async function countFolders(
  survey: Survey,
  folders: readonly FolderRow[]
): Promise<FolderPage['folders']> {
  const rowsMax = Math.ceil(COUNTED_ROWS_MAX / folders.length)
  // Sort the groups, so that every call samples the same ones and gives the same estimate.
  for (const { groups } of folders) groups.sort((a, b) => a - b)
  const first = await countIn(
    survey,
    folders.map(({ key, groups }) => ({ key, groups: groups.slice(0, 1) })),
    rowsMax
  )
  const samples = folders.map(({ key, groups }) => {
    const { keys } = sumOf(first.get(key) ?? [])
    const affordable = Math.floor(rowsMax / (keys + ROWS_PER_READ))
    const enough = Math.min(affordable >> 2, Math.floor(SAMPLE_KEYS / keys))
    return {
      key,
      groups: groups.length - 1 <= affordable ? groups.slice(1) : groups.slice(1, 1 + enough)
    }
  })
  const others = await countIn(survey, samples, rowsMax)
  return folders.map(({ key, groups }) => {
    const counts = [...(first.get(key) ?? []), ...(others.get(key) ?? [])]
    const { keys, accuracy } = sumOf(counts)
    if (counts.length === groups.length) return { key, keys, accuracy }
    const estimate = Math.round((keys * groups.length) / counts.length)
    return { key, keys: estimate, accuracy: accuracy === 'exact' ? 'estimate' : accuracy }
  })
}

async function countIn(
  survey: Survey,
  folders: readonly FolderRow[],
  rowsMax: number
): Promise<ReadonlyMap<KeyText, readonly KeyCount[]>> {
  const tasks = folders.flatMap(({ key, groups }) =>
    groups.map((group) => ({ group, prefix: key, rowsMax }))
  )
  const byGroup = Map.groupBy(tasks, ({ group }) => group)
  const reports = await survey.everyGroup([...byGroup.keys()], 'count', (groups) => {
    return { groups, tasks: groups.flatMap((group) => byGroup.get(group) ?? []) }
  })
  return Map.groupBy(reports.flat(), ({ prefix }) => prefix)
}

function sumOf(counts: readonly KeyCount[]): KeyCount {
  return {
    keys: Math.round(counts.reduce((sum, { keys }) => sum + keys, 0)),
    accuracy:
      ACCURACIES.findLast((one) => counts.some(({ accuracy }) => accuracy === one)) ?? 'exact'
  }
}
