import { useRef } from 'preact/hooks'
import { sumOf } from '../../../base/platform/sum.ts'
import type { MovePlan } from '../../../base/protocol/inspection/api.ts'
import { Facts, Problem, Section } from '../components/layout.tsx'
import { Table } from '../components/table.tsx'
import type { Query } from '../connection/api.ts'
import { type Loaded, useLoad, useSession } from '../connection/session.ts'
import { count, duration, list, percent, plural, size } from '../text/format.ts'
import { NATURAL } from './nodes.ts'

const MOVES_SHOWN = 8

const estimate = ({ estimatedMs }: MovePlan): string => duration(Math.max(1_000, estimatedMs))

/** Loads the plan for `change`, if there is a change. */
export function usePlan(change: Query | undefined): Loaded<MovePlan | undefined> {
  return useLoad(
    async (api, signal) =>
      change && (await api.json<MovePlan>('/v1/cluster/plan', { query: change, signal })),
    [change]
  )
}

export const isPlanned = ({ isLoading, error }: Loaded<unknown>): boolean => !isLoading && !error

export function Plan({
  plan: { value: plan, error, isLoading }
}: {
  plan: Loaded<MovePlan | undefined>
}) {
  const { nameOf } = useSession()
  if (plan === undefined)
    return isLoading ? <p class="aside">Planning…</p> : <Problem message={error} />
  if (plan.moves.length === 0) return <p>No data has to move.</p>
  const changed = plan.nodes
    .filter(({ now, later }) => now !== later)
    .sort((a, b) => NATURAL.compare(nameOf(a.id), nameOf(b.id)))
  const top = Math.max(...changed.flatMap(({ now, later }) => [now, later]))
  return (
    <section aria-label="Plan" aria-busy={isLoading}>
      <Facts
        facts={{
          Copies: plural(plan.copies, 'replica'),
          Data: plan.sizeUnknown ? 'Unknown: a node did not answer' : size(plan.bytes),
          Logs: `${count(plan.logs.now)} now, ${count(plan.logs.later)} after`,
          ...(!plan.sizeUnknown && { 'Takes about': estimate(plan) })
        }}
      />
      <Table class="list plan" columns={{ Node: '', Replicas: '', Now: 'number', After: 'number' }}>
        {changed.map(({ id, now, later }) => (
          <tr>
            <th scope="row">{id.startsWith('new-') ? 'The new node' : nameOf(id)}</th>
            <td class="is-bar">
              <span class="plan-bar">
                <i style={{ width: percent(Math.min(now, later) / top) }} />
                <i
                  class={later > now ? 'is-new' : 'is-gone'}
                  style={{ width: percent(Math.abs(later - now) / top) }}
                />
              </span>
            </td>
            <td class="number">{count(now)}</td>
            <td class="number">
              <b>{count(later)}</b>
            </td>
          </tr>
        ))}
      </Table>
    </section>
  )
}

export function Progress({ plan }: { plan: MovePlan }) {
  const { nameOf, live } = useSession()
  // The cluster knows only what remains, so progress counts from the most that this view has seen.
  const total = useRef(0)
  total.current = Math.max(total.current, plan.moves.length)
  const running = plan.moves.filter((move) => move.running).slice(0, MOVES_SHOWN)
  const started = sumOf(running, (move) => Math.min(1, move.sentBytes / Math.max(1, move.bytes)))
  const moves = plural(plan.moves.length, 'move')
  const isStuck = live.cluster?.delays?.some(({ work, blocked }) => blocked && work === 'move')
  const note = isStuck
    ? `${moves} and ${size(plan.bytes)} to go`
    : `${moves}, ${size(plan.bytes)} and about ${estimate(plan)} to go`
  return (
    <Section title="Moving replicas" note={plan.sizeUnknown ? `${moves} to go` : note}>
      <progress
        aria-label="Finished moves"
        max={total.current}
        value={total.current - plan.moves.length + started}
      />
      <ul class="moves">
        {running.map(({ partition, from, to, bytes, sentBytes }) => {
          const targets = to.filter((node) => !from.includes(node)).map(nameOf)
          return (
            <li>
              <b>{partition === null ? 'Cluster map' : `Partition ${partition}`}</b>{' '}
              {targets.length > 0 && `to ${list(targets)}`}
              <small>
                {size(Math.min(sentBytes, bytes))} of {size(bytes)}
              </small>
            </li>
          )
        })}
      </ul>
    </Section>
  )
}
