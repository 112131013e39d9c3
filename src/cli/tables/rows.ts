import { rowJson } from '../../interfaces/http/row-json.ts'
import { readerOf } from '../../layers/tables/reader.ts'
import { ROW_CODEC } from '../../layers/tables/row.ts'
import { StoredTable } from '../../layers/tables/stored-table.ts'
import type { Invocation, StreamedResult } from '../result.ts'
import { jsonList, lines, printItems } from '../streamed-output.ts'
import { withStore } from './store.ts'

/** Prints rows as they arrive. */
export function rows(invocation: Invocation): Promise<StreamedResult> {
  const { args, values } = invocation
  const limit = values.get('limit') as number | undefined
  const range = {
    reverse: values.get('reverse') === true,
    ...(limit === undefined ? {} : { limit })
  }
  const isJson = values.get('json') === true
  const format = ({ value }: { value: Uint8Array }): string => rowJson(ROW_CODEC.decode(value))
  return withStore(invocation, async (store, options) => {
    const table = await StoredTable.open(store, args[0] ?? '', options)
    const entries = store.scan({ prefixes: table.layout.rowPrefixes, ...range, ...options })
    const result = await printItems(entries, isJson ? jsonList('rows', format) : lines(format))
    await table.confirmExists(readerOf(store, options))
    return result
  })
}
