import type { ListedQueue } from '../../../base/protocol/inspection/api.ts'
import { Empty, Notice, Problem } from '../components/layout.tsx'
import { LinkTable } from '../components/table.tsx'
import { UserText } from '../components/user-text.tsx'
import { useSession } from '../connection/session.ts'
import { linkTo, type Parameters } from '../route.ts'
import { count, duration, plural } from '../text/format.ts'
import { keysOf } from './jobs.ts'
import { JobsView } from './jobs-view.tsx'

const COLUMNS = {
  Queue: '',
  Pending: 'number',
  Delayed: 'number is-extra',
  Oldest: 'number',
  Dead: 'number'
}

export function QueuesView({ parameters }: { parameters: Parameters }) {
  const { prefix = '', queue: name } = parameters
  return name ? <JobsView queue={{ prefix, name }} parameters={parameters} /> : <QueueList />
}

function QueueList() {
  const { live, failures } = useSession()
  const { queues = [], total = 0, missingPartitions: missing = 0 } = live.queues ?? {}
  return (
    <>
      <header class="head">
        <h1>Queues</h1>
      </header>
      <Problem message={failures.queues} />
      {missing > 0 && (
        <Notice tone="busy">
          Still counting in {plural(missing, 'partition')}, so the list may be incomplete.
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

function Row({ queue }: { queue: ListedQueue }) {
  const { prefix, name, pending, delayed, dead, ageMs } = queue
  return (
    <tr>
      <th scope="row">
        <a
          href={linkTo('queues', {
            prefix,
            queue: name,
            list: pending === 0 && dead > 0 ? 'dead' : ''
          })}
        >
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
