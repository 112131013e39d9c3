import type { ClusterEvent, SlowRequest } from '../../../base/protocol/inspection/api.ts'
import { Icon } from '../components/icon.tsx'
import { Problem, Section, Time } from '../components/layout.tsx'
import { ShortKey } from '../components/user-text.tsx'
import { useSession } from '../connection/session.ts'
import { fromJson } from '../text/bytes.ts'
import { latency, percent, sentence } from '../text/format.ts'

const SLOW_REQUESTS_MAX = 12
const ALARMS: readonly ClusterEvent['type'][] = ['node-unreachable', 'leaders-lost']
const PHASES = [
  ['turnMs', 'in a queue'],
  ['syncMs', 'on the disk'],
  ['roundMs', 'waiting for a majority']
] as const

export function Events({ limit }: { limit: number }) {
  const { live, failures, nameOf } = useSession()
  const describe = (event: ClusterEvent): string =>
    sentence(
      'node' in event ? event.message.replace(event.node, nameOf(event.node)) : event.message
    )
  return (
    <Section title="Events">
      <Problem message={failures.events} />
      <ol class="events">
        {live.events?.events.slice(0, limit).map((event) => (
          <li>
            <Time time={event.time} />
            <span>
              {ALARMS.includes(event.type) && <Icon name="bad" />}
              {describe(event)}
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

function mainPhase(request: SlowRequest): string {
  for (const [phase, label] of PHASES) {
    const share = (request[phase] ?? 0) / request.tookMs
    if (share >= 0.5) return `, ${percent(share)} ${label}`
  }
  return ''
}
