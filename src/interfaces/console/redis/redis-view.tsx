import { useState } from 'preact/hooks'
import type { KeyCount } from '../../../base/protocol/inspection/api.ts'
import { Button, Field, Search } from '../components/controls.tsx'
import { Empty, Reading } from '../components/layout.tsx'
import { Pager } from '../components/pager.tsx'
import { LinkTable } from '../components/table.tsx'
import { ShortKey } from '../components/user-text.tsx'
import { isAllowed, type Loaded, useLoad, useSession } from '../connection/session.ts'
import { linkTo, type Parameters } from '../route.ts'
import { escapeBytes, fromBase64url, unescapeBytes } from '../text/bytes.ts'
import { describeCount, duration, plural } from '../text/format.ts'
import {
  countKeys,
  findKeys,
  type KeyPage,
  lengthOf,
  type RedisKey,
  sizeOf,
  storedPrefixes
} from './reading.ts'
import { RedisDetail } from './redis-detail.tsx'

const COLUMNS = {
  Key: '',
  Type: 'is-type',
  Length: 'number is-extra is-length',
  Size: 'number',
  TTL: 'number is-extra'
}

export function RedisView({ parameters }: { parameters: Parameters }) {
  const { database = '0', match = '', start = '', key } = parameters
  const [version, setVersion] = useState(0)
  const refresh = (): void => setVersion((previous) => previous + 1)
  const selection = { database, match: unescapeBytes(match), start: unescapeBytes(start) }
  const page = useLoad<KeyPage>(
    (api, signal, show) => findKeys(api, selection, signal, show),
    [selection, version]
  )
  const databases = new Set([...(page.value?.databases.map(String) ?? []), database])
  return (
    <>
      <header class="head">
        <h1>Redis</h1>
        <Search
          label="A pattern, such as user:*"
          value={match}
          onValue={(text) => location.replace(linkTo('redis', { database, match: text }))}
        />
        <div class="inline">
          <Field
            label="Database"
            choices={Array.from(databases, (number) => [number, number])}
            value={database}
            onValue={(number) => location.assign(linkTo('redis', { database: number, match }))}
          />
        </div>
        <Button onClick={refresh}>Refresh</Button>
      </header>
      <div class="split is-list-wide">
        <KeyList page={page} parameters={parameters} version={version} />
        <div class="stack">
          {key ? (
            <RedisDetail
              key={`${database} ${key}`}
              database={database}
              version={version}
              name={unescapeBytes(key)}
              onChange={refresh}
            />
          ) : (
            <p class="nothing is-extra">Select a key to see its value.</p>
          )}
        </div>
      </div>
    </>
  )
}

interface ListProps {
  readonly page: Loaded<KeyPage>
  readonly parameters: Parameters
  readonly version: number
}

function KeyList({ page: { value: page, error, isLoading }, parameters, version }: ListProps) {
  const { database = '0', match, start } = parameters
  if (page === undefined) return <Reading what="keys" error={error} />
  const { keys, next, isSearching } = page
  if (keys.length === 0 && !isSearching && !start) return <NoKeys parameters={parameters} />
  const open = (cursor: string | undefined): void => {
    location.assign(linkTo('redis', { ...parameters, start: cursor }))
    scrollTo(0, 0)
  }
  return (
    <section aria-label="Redis keys" aria-busy={isLoading || isSearching}>
      <LinkTable columns={COLUMNS}>
        {keys.map((entry) => (
          <Row key={entry.key} entry={entry} parameters={parameters} />
        ))}
      </LinkTable>
      <Pager
        key={`${database} ${match}`}
        cursor={start}
        next={next === undefined || isSearching ? undefined : escapeBytes(fromBase64url(next))}
        isLoading={isLoading}
        onOpen={open}
      >
        {isSearching ? 'Searching…' : plural(keys.length, 'key')}
        {!isSearching && (start ?? next) && ' on this page'}
        {(match ?? start ?? next) && <Total key={database} database={database} version={version} />}
      </Pager>
    </section>
  )
}

function Total({ database, version }: { database: string; version: number }) {
  const { identity } = useSession()
  const prefixes = storedPrefixes(database).filter((prefix) => isAllowed(identity, 'read', prefix))
  const { value: counts, error } = useLoad(
    (api, signal) => Promise.all(prefixes.map((prefix) => countKeys(api, prefix, signal))),
    [prefixes, version]
  )
  if (counts?.length !== 2) return error ? <small class="below">{error}</small> : null
  const total: KeyCount = {
    keys: counts.reduce((sum, { keys }) => sum + keys, 0),
    accuracy: counts.find(({ accuracy }) => accuracy !== 'exact')?.accuracy ?? 'exact'
  }
  return <>; {describeCount(total, 'key')} in the database</>
}

function NoKeys({ parameters: { database = '0', match } }: { parameters: Parameters }) {
  if (!match) return <Empty title={`Database ${database} has no keys that you may read`} />
  return (
    <Empty title="No key matches this pattern">
      {!match.includes('*') && (
        <p>
          A pattern must match the whole key. Try{' '}
          <a href={linkTo('redis', { database, match: `*${match}*` })}>
            <ShortKey bytes={unescapeBytes(`*${match}*`)} />
          </a>
        </p>
      )}
    </Empty>
  )
}

function Row({ entry, parameters }: { entry: RedisKey; parameters: Parameters }) {
  const bytes = fromBase64url(entry.key)
  const key = escapeBytes(bytes)
  return (
    <tr>
      <th scope="row">
        {bytes === '' ? (
          <small>the empty key</small>
        ) : (
          <a href={linkTo('redis', { ...parameters, key })} aria-current={key === parameters.key}>
            <ShortKey bytes={bytes} />
          </a>
        )}
      </th>
      <td>{entry.type}</td>
      <td class="number is-extra">{lengthOf(entry)}</td>
      <td class="number">{sizeOf(entry)}</td>
      <td class="number is-extra">
        {entry.expiresIn !== undefined && duration(entry.expiresIn, 1)}
      </td>
    </tr>
  )
}
