import {
  type ListedLock,
  LOCK_OFFSET_MAX,
  type LockList
} from '../../../base/protocol/inspection/api.ts'
import { Command, Field, PageButtons, Search } from '../components/controls.tsx'
import { Empty, Notice, Problem } from '../components/layout.tsx'
import { LinkTable } from '../components/table.tsx'
import { ShortKey, UserText } from '../components/user-text.tsx'
import type { Subscription } from '../connection/connection.ts'
import { prefixesOf, useSession } from '../connection/session.ts'
import { streamKey } from '../keys/keys-view.tsx'
import { BASE64URL } from '../keys/records.ts'
import { linkTo, type Parameters } from '../route.ts'
import { escapeBytes, fromBase64url, unescapeBytes } from '../text/bytes.ts'
import { count, duration, plural } from '../text/format.ts'
import { LockDetail, ownerOf, Traits } from './lock-detail.tsx'
import { Transactions } from './transactions.tsx'

const PAGE_LOCKS = 100
const ORDERS = [
  ['waiters', 'most waiters'],
  ['age', 'longest held'],
  ['key', 'name']
] as const
const COLUMNS = { Lock: '', 'Held by': 'is-wide', For: 'number is-extra', Waiting: 'number' }

function positionOf({ sort, offset = '' }: Parameters) {
  return {
    sort: ORDERS.find(([order]) => order === sort)?.[0] ?? 'waiters',
    offset: /^\d+$/.test(offset) ? Math.min(Number(offset), LOCK_OFFSET_MAX) : 0
  }
}

export function locksSubscription(parameters: Parameters): Subscription {
  const { prefix = '', key } = parameters
  const query = { ...BASE64URL, ...positionOf(parameters), prefix: streamKey(prefix) }
  if (!key) return { topics: ['locks', 'transactions'], query }
  return { topics: ['locks', 'lock', 'transactions'], query: { ...query, key: streamKey(key) } }
}

export function LocksView({ parameters }: { parameters: Parameters }) {
  const { live, failures, identity } = useSession()
  const { prefix = '', key, sort } = parameters
  const prefixes = prefixesOf(identity, 'lock')
  const missing = live.locks?.missingPartitions ?? 0
  return (
    <>
      <header class="head">
        <h1>Locks and transactions</h1>
        <Search
          label="Locks that start with…"
          value={prefix}
          onValue={(text) => location.replace(linkTo('locks', { prefix: text, sort }))}
        />
      </header>
      <Problem message={failures.locks} />
      {prefixes.length > 0 && !prefixes.includes('') && (
        <Notice tone="locks">Only the locks that your roles let you use are listed.</Notice>
      )}
      {missing > 0 && (
        <Notice tone="warn">
          The list is incomplete: {plural(missing, 'partition')} did not respond.
        </Notice>
      )}
      <div class="split">
        <div>{live.locks && <Locks page={live.locks} parameters={parameters} />}</div>
        <div class="stack">
          {key && <LockDetail key={key} name={unescapeBytes(key)} />}
          {!key && live.locks?.held !== 0 && (
            <p class="nothing is-extra">Select a lock to see its queue or to release it.</p>
          )}
          {identity.monitor && <Transactions />}
        </div>
      </div>
    </>
  )
}

function Locks({ page, parameters }: { page: LockList; parameters: Parameters }) {
  const prefixes = prefixesOf(useSession().identity, 'lock')
  const { sort, offset } = positionOf(parameters)
  const open = (position: object): void => {
    location.assign(linkTo('locks', { ...parameters, ...position }))
    scrollTo(0, 0)
  }
  const hasNext = offset + PAGE_LOCKS < page.held && offset < LOCK_OFFSET_MAX
  const shown = page.locks.length
  if (prefixes.length === 0) return <Empty title="Your roles let you see no lock" />
  if (page.held === 0) {
    if (parameters.prefix) return <Empty title="No held lock starts with this prefix" />
    if (!prefixes.includes('')) return <Empty title="None of the locks that you may see is held" />
    return (
      <Empty title="No lock is held">
        <p>To try one, run this in a terminal:</p>
        <Command text="npx keymesh lock report -- sleep 60" />
      </Empty>
    )
  }
  if (offset >= page.held) {
    return (
      <Empty title="The list ends before this page">
        <a href={linkTo('locks', { ...parameters, offset: '' })}>Go to the first page</a>
      </Empty>
    )
  }
  return (
    <section aria-label="Locks">
      <LinkTable columns={COLUMNS}>
        {page.locks.map((lock) => (
          <Row key={lock.key} lock={lock} parameters={parameters} />
        ))}
      </LinkTable>
      <div class="pager">
        <span>
          {shown > 0 && shown < page.held && `${count(offset + 1)} to ${count(offset + shown)} of `}
          <b>{count(page.held)}</b> held, <b>{count(page.waiting)}</b> waiting
        </span>
        <Field
          label="Sort by"
          choices={ORDERS}
          value={sort}
          onValue={(order) => open({ sort: order, offset: '' })}
        />
        <PageButtons
          onPrevious={
            offset > 0 ? () => open({ offset: Math.max(0, offset - PAGE_LOCKS) }) : undefined
          }
          onNext={hasNext ? () => open({ offset: offset + PAGE_LOCKS }) : undefined}
        />
      </div>
    </section>
  )
}

function Row({ lock, parameters }: { lock: ListedLock; parameters: Parameters }) {
  const { now } = useSession()
  const bytes = fromBase64url(lock.key)
  const key = escapeBytes(bytes)
  const [holder] = lock.holders
  return (
    <tr>
      <th scope="row">
        <a href={linkTo('locks', { ...parameters, key })} aria-current={key === parameters.key}>
          <ShortKey bytes={bytes} />
        </a>
      </th>
      <td class="who">
        {holder && <UserText text={ownerOf(holder)} />}{' '}
        {lock.holderCount > 1 && `+${count(lock.holderCount - 1)} `}
        {holder && <Traits party={holder} />}
      </td>
      <td class="number is-extra">{holder && duration(now - holder.since, 1)}</td>
      <td class="number">{lock.waiterCount > 0 ? <b>{count(lock.waiterCount)}</b> : 0}</td>
    </tr>
  )
}
