import { internalsOf } from '../../client/calls/internals.ts'
import { partitionCount, scanTarget } from '../../client/keys/scan.ts'
import { rowJson } from '../../interfaces/http/row-json.ts'
import { type Entries, readConsistently, type View } from '../../layers/moments/consistent-read.ts'
import { WHOLE_SCAN } from '../../layers/moments/scan-batches.ts'
import { readerOf } from '../../layers/tables/reader.ts'
import { ROW_CODEC, type Row } from '../../layers/tables/row.ts'
import { StoredTable } from '../../layers/tables/stored-table.ts'
import { printMessage } from '../output.ts'
import type { Invocation, StreamedResult } from '../result.ts'
import { jsonList, lines, printItems } from '../streamed-output.ts'
import { requireOneMoment, withStore } from './store.ts'

/** Prints the rows of one moment as they arrive. */
export function rows(invocation: Invocation): Promise<StreamedResult> {
  const { args, values } = invocation
  const limit = values.get('limit') as number | undefined
  const reverse = values.get('reverse') === true
  const format = values.get('json') === true ? jsonList('rows', rowJson) : lines(rowJson)
  return withStore(invocation, async (store, options) => {
    const table = await StoredTable.open(store, args[0] ?? '', options)
    const { context, namespace } = internalsOf(store, 'table rows')
    const range = { prefixes: table.layout.rowPrefixes, reverse }
    const target = scanTarget(namespace, range, partitionCount(context))
    const use = async (entries: Entries, view: View): Promise<StreamedResult> => {
      requireOneMoment(view)
      await table.confirmExists(readerOf(store, options))
      return await printItems(rowsOf(entries), format)
    }
    return await readConsistently(store, {
      prefix: namespace.fullKey(table.layout.allRows),
      needsPages: false,
      signal: options.signal,
      onWarning: printMessage,
      load: (view) => view.scan({ ...WHOLE_SCAN, ...target, limit, reverse }),
      use
    })
  })
}

async function* rowsOf(entries: Entries): AsyncGenerator<Row> {
  for await (const batch of entries) for (const { value } of batch) yield ROW_CODEC.decode(value)
}
