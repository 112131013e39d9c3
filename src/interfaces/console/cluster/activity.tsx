import type { ClusterEvent, SlowRequest } from '../../../base/protocol/inspection/api.ts'
import { Icon } from '../components/icon.tsx'
import { Problem, Section, Time } from '../components/layout.tsx'
import { ShortKey } from '../components/user-text.tsx'
import { useSession } from '../connection/session.ts'
import { fromJson } from '../text/bytes.ts'
import { latency, list, percent, sentence } from '../text/format.ts'

const SLOW_REQUESTS_MAX = 12
const NODE_ID = /(?<=\bnode )\w+/gi
const ALARMS: readonly ClusterEvent['type'][] = ['node-unreachable', 'leaders-lost']
const PHASES = [
  ['turnMs', 'in a queue'],
  ['syncMs', 'on the disk'],
  ['roundMs', 'waiting for a majority']
] as const

export function Events({ limit }: { limit: number }) {
  const { live, failures, nameOf } = useSession()
  return (
    <Section title="Events">
      <Problem message={failures.events} />
      <ol class="events">
        {live.events?.events.slice(0, limit).map((event) => (
          <li>
            <Time time={event.time} />
            <span>
              {ALARMS.includes(event.type) && <Icon name="bad" />}
              {sentence(event.message.replace(NODE_ID, nameOf))}
            </span>
          </li>
        ))}
      </ol>
    </Section>
  )
}

export function SlowRequests() {
  const { live, failures, nameOf } = useSession()
  const requests = live.slow?.requests.slice(0, SLOW_REQUESTS_MAX)
  return (
    <Section title="Slow requests">
      <Problem message={failures.slow} />
      <MissingNodes report={live.slow} />
      {requests?.length === 0 && (
        <p class="aside">
          No request has exceeded <code>--slow-ms</code>.
        </p>
      )}
      <ol class="events">
        {requests?.map((request) => (
          <li>
            <Time time={request.time} />
            <span>
              <b>{latency(request.tookMs)}</b> {request.kind}{' '}
              {request.key && <ShortKey bytes={fromJson(request.key)} />}
              <small class="below">
                {request.code} on {nameOf(request.node)}
                {mainPhase(request)}
              </small>
            </span>
          </li>
        ))}
      </ol>
    </Section>
  )
}

/** Each node keeps its own figures, so a report lacks those of the nodes that did not answer. */
export function MissingNodes({
  report
}: {
  report: { unreachable: readonly string[] } | undefined
}) {
  const { nameOf } = useSession()
  const names = report?.unreachable.map(nameOf) ?? []
  if (names.length === 0) return null
  return <p class="aside">The figures of {list(names)} are missing.</p>
}

function mainPhase(request: SlowRequest): string {
  for (const [phase, label] of PHASES) {
    const share = (request[phase] ?? 0) / request.tookMs
    if (share >= 0.5) return `, ${percent(share)} ${label}`
  }
  return ''
}
