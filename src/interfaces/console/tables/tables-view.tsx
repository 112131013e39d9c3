import { useState } from 'preact/hooks'
import type { KeyCount, KeyListing, TableList } from '../../../base/protocol/inspection/api.ts'
import { Button } from '../components/controls.tsx'
import { Empty, Notice, Problem, Scroll } from '../components/layout.tsx'
import { StoreField } from '../components/store-field.tsx'
import { Table } from '../components/table.tsx'
import { UserText } from '../components/user-text.tsx'
import type { Api } from '../connection/api.ts'
import { useLoad } from '../connection/session.ts'
import { linkTo, type Parameters, STORES } from '../route.ts'
import { describeCount, plural } from '../text/format.ts'
import { Indexes } from './indexes.tsx'
import { Rows } from './rows.tsx'

const COLUMNS = { Table: '', 'Primary key': '', Indexes: 'is-extra', Rows: 'number' }
const COUNTED_TABLES_MAX = 1_000

/** The rows of each table are one folder of keys, and a listing estimates large folders. */
async function countRows(api: Api, store: string, signal: AbortSignal) {
  const prefix = `${store}r/`
  const query = { prefix, delimiter: '/', limit: COUNTED_TABLES_MAX }
  const { folders, cursor } = await api.json<KeyListing>('/v1/kv', { query, signal })
  const none: KeyCount = { keys: 0, accuracy: cursor === undefined ? 'exact' : 'at-least' }
  return (table: string): string =>
    describeCount(folders.find((folder) => folder.prefix === `${prefix}${table}/`) ?? none, 'row')
}

export function TablesView({ parameters }: { parameters: Parameters }) {
  const { store = STORES.tables } = parameters
  return <Store key={store} store={store} parameters={parameters} />
}

function Store({ store, parameters }: { store: string; parameters: Parameters }) {
  const { table: name } = parameters
  const [version, setVersion] = useState(0)
  const { value, error } = useLoad(
    (api, signal) => api.json<TableList>('/v1/tables', { query: { prefix: store }, signal }),
    [version, name]
  )
  const rows = useLoad((api, signal) => countRows(api, store, signal), [version, name])
  const table = value?.tables.find((each) => each.name === name)
  return (
    <>
      <header class="head">
        <h1>{name ? <UserText text={name} /> : 'Tables'}</h1>
        {name ? (
          <p class="summary">
            <a href={linkTo('tables', { store: parameters.store })}>All tables</a>
            {table && rows.value && ` · ${rows.value(table.name)}`}
            {table && ` · ${plural(table.shards, 'shard')}`}
          </p>
        ) : (
          <StoreField view="tables" store={store} />
        )}
        <Button onClick={() => setVersion(version + 1)}>Refresh</Button>
      </header>
      <Problem message={error ?? rows.error} />
      {value && name && !table && <Notice tone="unknown">This table does not exist.</Notice>}
      {value && !name && <List {...value} store={parameters.store} rowsOf={rows.value} />}
      {table && <Indexes table={table} parameters={parameters} />}
      {table && <Rows key={name} table={table} parameters={parameters} version={version} />}
    </>
  )
}

interface ListProps extends TableList {
  readonly store: string | undefined
  readonly rowsOf: ((table: string) => string) | undefined
}

function List({ tables, store, rowsOf }: ListProps) {
  if (tables.length === 0) {
    return (
      <Empty title="No tables in this store">
        <p>
          Create them with <code>openTables</code> from <code>keymesh/tables</code>, or enter the
          prefix of another store.
        </p>
      </Empty>
    )
  }
  return (
    <Scroll label="Tables">
      <Table class="list padded" columns={COLUMNS}>
        {tables.map(({ name, key, indexes }) => (
          <tr key={name}>
            <th scope="row">
              <a href={linkTo('tables', { store, table: name })}>
                <UserText text={name} />
              </a>
            </th>
            <td>
              <UserText text={key.join(', ')} />
            </td>
            <td class="is-extra">
              <UserText text={indexes.map((index) => index.name).join(', ') || '–'} />
            </td>
            <td class="number">{rowsOf?.(name)}</td>
          </tr>
        ))}
      </Table>
    </Scroll>
  )
}
