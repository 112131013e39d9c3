import type { ListedQueue } from '../../../base/protocol/inspection/api.ts'
import { Empty, Notice, Problem } from '../components/layout.tsx'
import { LinkTable } from '../components/table.tsx'
import { UserText } from '../components/user-text.tsx'
import { useSession } from '../connection/session.ts'
import { linkTo } from '../route.ts'
import { escapeBytes, fromJson } from '../text/bytes.ts'
import { count, duration, plural } from '../text/format.ts'

const COLUMNS = {
  Queue: '',
  Pending: 'number',
  Delayed: 'number is-extra',
  Oldest: 'number',
  Dead: 'number'
}

export function QueuesView() {
  const { live, failures } = useSession()
  const { queues = [], total = 0, missingPartitions: missing = 0 } = live.queues ?? {}
  return (
    <>
      <header class="head">
        <h1>Queues</h1>
      </header>
      <Problem message={failures.queues} />
      {missing > 0 && (
        <Notice tone="warn">
          The list may be incomplete: {plural(missing, 'partition')} not fully counted.
        </Notice>
      )}
      {live.queues && total + missing === 0 && <Empty title="No queue is in use" />}
      {total > 0 && (
        <LinkTable columns={COLUMNS}>
          {queues.map((queue) => (
            <Row key={keysOf(queue)} queue={queue} />
          ))}
        </LinkTable>
      )}
      {total > queues.length && (
        <p class="aside">{plural(total - queues.length, 'smaller queue')} not shown.</p>
      )}
    </>
  )
}

const keysOf = ({ prefix, name }: ListedQueue): string =>
  escapeBytes(fromJson(`${prefix}queue/{${name}}/`))

function Row({ queue }: { queue: ListedQueue }) {
  const { prefix, name, pending, delayed, dead, ageMs } = queue
  return (
    <tr>
      <th scope="row">
        <a href={linkTo('keys', { prefix: keysOf(queue) })}>
          <UserText text={prefix + name} />
        </a>
      </th>
      <td class="number">{count(pending)}</td>
      <td class="number is-extra">{count(delayed)}</td>
      <td class="number">{ageMs > 0 && duration(ageMs, 1)}</td>
      <td class="number">{dead > 0 ? <b>{count(dead)}</b> : 0}</td>
    </tr>
  )
}
