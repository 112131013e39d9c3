import { useState } from 'preact/hooks'
import type { Rates } from '../../../base/protocol/inspection/api.ts'
import { Segments } from '../components/controls.tsx'
import { Section } from '../components/layout.tsx'
import { type Session, useSession } from '../connection/session.ts'
import { clock, latency, rate } from '../text/format.ts'
import { pointerShare } from './pointer.ts'

interface ChartSpec {
  readonly title: string
  readonly lines: readonly (keyof Rates)[]
  readonly format: (value: number) => string
}

interface Series {
  readonly times: readonly number[]
  readonly valuesOf: (name: keyof Rates) => readonly (number | null)[]
}

const CHARTS: readonly ChartSpec[] = [
  { title: 'Reads/s', lines: ['reads'], format: rate },
  { title: 'Writes/s', lines: ['writes'], format: rate },
  { title: 'Transactions/s', lines: ['transactions'], format: rate },
  { title: 'Latency p50, p99', lines: ['p50Ms', 'p99Ms'], format: latency },
  { title: 'Errors/s', lines: ['errors'], format: rate }
]

const RANGES = ['Last hour', 'Live'] as const
/** A cluster with fewer minutes of history starts with the live range. */
const MINUTES_MIN = 5

type Range = (typeof RANGES)[number]

/** Pointing at one chart shows the values of that moment in all of them. */
export function Charts() {
  const session = useSession()
  const [chosen, setRange] = useState<Range>()
  const [point, setPoint] = useState<number>()
  const minutes = session.live.history?.series.reads.filter((value) => value !== null).length
  const range = chosen ?? ((minutes ?? MINUTES_MIN) < MINUTES_MIN ? 'Live' : 'Last hour')
  const series = seriesOf(session, range)
  const time = series.times[point ?? -1]
  const moment = time === undefined ? 'now' : `at ${clock(time)}`
  const last = Math.max(0, series.times.length - 1)
  return (
    <Section
      title="Requests"
      note={moment}
      action={<Segments label="Time range" choices={RANGES} value={range} onValue={setRange} />}
    >
      <input
        type="range"
        class="unseen"
        aria-label="Time"
        aria-valuetext={moment}
        max={last}
        value={point ?? last}
        onInput={(event) => setPoint(event.currentTarget.valueAsNumber)}
        onBlur={() => setPoint(undefined)}
      />
      <div class="charts" onPointerLeave={() => setPoint(undefined)}>
        {CHARTS.map((spec) => (
          <Chart spec={spec} series={series} point={point} onPoint={setPoint} />
        ))}
      </div>
    </Section>
  )
}

function seriesOf({ samples, live: { history } }: Session, range: Range): Series {
  if (range === 'Live' || history === undefined) {
    return {
      times: samples.map(({ time }) => time),
      valuesOf: (name) => samples.map((sample) => sample[name])
    }
  }
  const { start, stepMs, series } = history
  return { times: series.reads.map((_, i) => start + i * stepMs), valuesOf: (name) => series[name] }
}

interface ChartProps {
  readonly spec: ChartSpec
  readonly series: Series
  readonly point: number | undefined
  readonly onPoint: (point: number) => void
}

function Chart({ spec: { title, lines, format }, series, point, onPoint }: ChartProps) {
  const rates = useSession().live.stats?.rates
  const width = Math.max(1, series.times.length - 1)
  const max = Math.max(0, ...lines.flatMap(series.valuesOf).map((value) => value ?? 0))
  const figures = lines.map((name) =>
    point === undefined ? rates?.[name] : series.valuesOf(name)[point]
  )
  return (
    <div class={lines[0] === 'errors' && max > 0 ? 'chart is-error' : 'chart'}>
      <header>
        <h3>{title}</h3>
        {max > 0 && <small>max {format(max)}</small>}
      </header>
      <p class="figure">
        {figures.map((value, i) => (
          <span class={`value-${i}`}>{typeof value === 'number' ? format(value) : '–'} </span>
        ))}
      </p>
      <svg
        viewBox={`0 0 ${width} 100`}
        preserveAspectRatio="none"
        aria-hidden="true"
        onPointerMove={(event) => onPoint(Math.round(pointerShare(event) * width))}
      >
        {lines.map((name, i) => (
          <Line values={series.valuesOf(name)} top={Math.max(1, max * 1.08)} index={i} />
        ))}
        {point !== undefined && <line class="cursor" x1={point} x2={point} y2={100} />}
      </svg>
    </div>
  )
}

function Line({
  values,
  top,
  index
}: {
  values: readonly (number | null)[]
  top: number
  index: number
}) {
  const points = values
    .flatMap((value, x) => (value === null ? [] : `${x},${(100 - (value / top) * 100).toFixed(1)}`))
    .join(' ')
  const first = values.findIndex((value) => value !== null)
  const last = values.findLastIndex((value) => value !== null)
  return (
    <>
      {index === 0 && <polygon points={`${first},100 ${points} ${last},100`} />}
      <polyline class={`line-${index}`} points={points} />
    </>
  )
}
