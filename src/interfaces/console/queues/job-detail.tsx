import { useState } from 'preact/hooks'
import { Button } from '../components/controls.tsx'
import { Dialog } from '../components/dialog.tsx'
import { Detail, Facts, Problem, Scroll } from '../components/layout.tsx'
import { Key, UserLines } from '../components/user-text.tsx'
import { isAllowed, useAction, useSession } from '../connection/session.ts'
import { Value } from '../keys/value.tsx'
import { encodeText, fromJson } from '../text/bytes.ts'
import { keysOf, type ListedJob, pathOf, type QueueName, stateOf, timeOf } from './jobs.ts'

interface JobProps {
  readonly queue: QueueName
  readonly job: ListedJob
  readonly onRemoved: (message: string) => void
}

export function JobDetail({ queue, job, onRemoved }: JobProps) {
  const { api, identity } = useSession()
  const { run, error, isBusy } = useAction()
  const remove = async (method: string, call: 'retry' | 'dead'): Promise<void> => {
    const query = { prefix: queue.prefix || undefined, id: job.id }
    const { existed } = await api.json<{ existed: boolean }>(pathOf(queue, call), { method, query })
    if (!existed) throw new Error('this dead letter was already retried or discarded')
    onRemoved(call === 'retry' ? 'The job is pending again.' : 'The dead letter was discarded.')
  }
  const failure = job.stack ?? job.error
  return (
    <Detail label="Job">
      <header>
        <h2>
          <Key bytes={encodeText(job.id)} />
        </h2>
        {job.state === undefined && isAllowed(identity, 'write', keysOf(queue)) && (
          <>
            <Button disabled={isBusy} onClick={() => run(() => remove('POST', 'retry'))}>
              Retry
            </Button>
            <DiscardButton onConfirm={() => remove('DELETE', 'dead')} />
          </>
        )}
      </header>
      <Problem message={error} />
      <Facts facts={{ State: stateOf(job), Due: timeOf(job), Attempts: job.attempts }} />
      <Value label="Value" bytes={fromJson(job.value)} />
      {failure && (
        <>
          <div class="bar">Last error</div>
          <Scroll label="Last error" class="value">
            <pre>
              <UserLines text={failure} />
            </pre>
          </Scroll>
        </>
      )}
    </Detail>
  )
}

function DiscardButton({ onConfirm }: { onConfirm: () => Promise<void> }) {
  const [isOpen, setOpen] = useState(false)
  return (
    <>
      <Button onClick={() => setOpen(true)}>Discard…</Button>
      {isOpen && (
        <Dialog
          title="Discard this dead letter?"
          confirm="Discard"
          isDangerous
          onConfirm={onConfirm}
          onClose={() => setOpen(false)}
        >
          <p>Its value and error are deleted, and the job never runs again.</p>
        </Dialog>
      )}
    </>
  )
}
