import { useState } from 'preact/hooks'
import { Button, Segments } from '../components/controls.tsx'
import { Empty, Notice, Reading } from '../components/layout.tsx'
import { Pager } from '../components/pager.tsx'
import { LinkTable } from '../components/table.tsx'
import { UserText } from '../components/user-text.tsx'
import { isAllowed, useLoad, useSession } from '../connection/session.ts'
import { ValuePreview } from '../keys/value.tsx'
import { linkTo, type Parameters } from '../route.ts'
import { escapeBytes, fromJson } from '../text/bytes.ts'
import { plural } from '../text/format.ts'
import { JobDetail } from './job-detail.tsx'
import { type JobPage, keysOf, pathOf, type QueueName, stateOf, timeOf } from './jobs.ts'

const PAGE_JOBS = 50
const SUMMARY_LENGTH_MAX = 200
const LISTS = ['Pending', 'Dead letters'] as const
const PENDING_COLUMNS = { Value: '', Due: 'job-time is-extra', State: 'job-state' }
const DEAD_COLUMNS = { Value: 'is-wide', Error: '' }

interface ViewProps {
  readonly queue: QueueName
  readonly parameters: Parameters
}

export function JobsView({ queue, parameters }: ViewProps) {
  const [version, setVersion] = useState(0)
  const refresh = (): void => setVersion((old) => old + 1)
  // The message stays until the user selects something else.
  const [removed, setRemoved] = useState<{ message: string; job: string | undefined }>()
  const onRemoved = (message: string): void => {
    setRemoved({ message, job: parameters.job })
    refresh()
  }
  const keys = keysOf(queue)
  const open = (list: string): void =>
    location.assign(linkTo('queues', { prefix: queue.prefix, queue: queue.name, list }))
  const mayRead = isAllowed(useSession().identity, 'read', keys)
  return (
    <>
      <header class="head jobs-head">
        <h1>
          <UserText text={queue.prefix + queue.name} />
        </h1>
        {mayRead && (
          <>
            <Segments
              label="List"
              choices={LISTS}
              value={parameters.list === 'dead' ? 'Dead letters' : 'Pending'}
              onValue={(choice) => open(choice === 'Pending' ? '' : 'dead')}
            />
            <span class="space" />
            <a href={linkTo('keys', { prefix: escapeBytes(keys) })}>Show the keys</a>
            <Button onClick={refresh}>Refresh</Button>
          </>
        )}
      </header>
      {removed && removed.job === parameters.job && <Notice tone="ok">{removed.message}</Notice>}
      {mayRead ? (
        <Jobs
          key={keys + parameters.list}
          queue={queue}
          parameters={parameters}
          version={version}
          onRemoved={onRemoved}
        />
      ) : (
        <Empty title="Your roles do not let you read the jobs of this queue" />
      )}
    </>
  )
}

function Jobs(props: ViewProps & { version: number; onRemoved: (message: string) => void }) {
  const { queue, parameters, version, onRemoved } = props
  const { after } = parameters
  const isDead = parameters.list === 'dead'
  const noun = isDead ? 'dead letter' : 'pending job'
  const query = { prefix: queue.prefix || undefined, after, limit: PAGE_JOBS }
  const loaded = useLoad(
    (api, signal) => api.json<JobPage>(pathOf(queue, isDead ? 'dead' : 'jobs'), { query, signal }),
    [after, version]
  )
  const { value: page, error, isLoading } = loaded
  if (page === undefined) return <Reading what="jobs" error={error} />
  if (page.entries.length === 0 && after === undefined) return <Empty title={`No ${noun}s`} />
  const selected = page.entries.find(({ id }) => id === parameters.job)
  const open = (cursor: string | undefined): void =>
    location.assign(linkTo('queues', { ...parameters, job: '', after: cursor }))
  return (
    <div class="split">
      <section aria-label="Jobs" aria-busy={isLoading}>
        <JobTable page={page} parameters={parameters} />
        <Pager cursor={after} next={page.next} isLoading={isLoading} onOpen={open}>
          {plural(page.entries.length, noun)} on this page
        </Pager>
      </section>
      <div class="stack">
        {selected ? (
          <JobDetail key={selected.id} queue={queue} job={selected} onRemoved={onRemoved} />
        ) : (
          <p class="nothing is-extra">Select a {noun} to see its details.</p>
        )}
      </div>
    </div>
  )
}

function JobTable({ page, parameters }: { page: JobPage; parameters: Parameters }) {
  const isDead = parameters.list === 'dead'
  return (
    <LinkTable columns={isDead ? DEAD_COLUMNS : PENDING_COLUMNS}>
      {page.entries.map((job) => (
        <tr key={job.id}>
          <th scope="row">
            <a
              href={linkTo('queues', { ...parameters, job: job.id })}
              aria-current={job.id === parameters.job}
              title={job.id}
            >
              <ValuePreview bytes={fromJson(job.value)} />
            </a>
          </th>
          {!isDead && <td class="job-summary is-extra">{timeOf(job)}</td>}
          <td class={isDead ? 'job-error' : 'job-summary'}>
            <UserText
              text={isDead ? (job.error ?? '').slice(0, SUMMARY_LENGTH_MAX) : stateOf(job)}
            />
          </td>
        </tr>
      ))}
    </LinkTable>
  )
}
