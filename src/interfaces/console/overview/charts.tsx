import { useState } from 'preact/hooks'
import type { Rates } from '../../../base/protocol/inspection/api.ts'
import { MissingNodes } from '../cluster/activity.tsx'
import { Segments } from '../components/controls.tsx'
import { Section } from '../components/layout.tsx'
import { type Session, useSession } from '../connection/session.ts'
import { clock, latency, rate } from '../text/format.ts'
import { axisLabels, axisTop } from './axis.ts'
import { pointerShare } from './pointer.ts'

interface ChartSpec {
  readonly title: string
  readonly lines: readonly (keyof Rates)[]
  readonly format: (value: number) => string
  /** Follows the top value of the axis, unless the title has the unit. */
  readonly unit?: string
}

interface Series {
  readonly times: readonly number[]
  readonly valuesOf: (name: keyof Rates) => readonly (number | null)[]
}

const CHARTS: readonly ChartSpec[] = [
  { title: 'Reads/s', lines: ['reads'], format: rate },
  { title: 'Writes/s', lines: ['writes'], format: rate },
  { title: 'Transactions/s', lines: ['transactions'], format: rate },
  { title: 'Latency p50, p99', lines: ['p50Ms', 'p99Ms'], format: latency, unit: 'ms' },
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
      <MissingNodes report={session.live.stats} />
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

function Chart({ spec, series, point, onPoint }: ChartProps) {
  const { title, lines, format } = spec
  const rates = useSession().live.stats?.rates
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
      <Plot spec={spec} series={series} top={axisTop(max)} point={point} onPoint={onPoint} />
    </div>
  )
}

function Plot({
  spec: { lines, unit },
  series,
  top,
  point,
  onPoint
}: ChartProps & { top: number }) {
  const { times } = series
  const width = Math.max(1, times.length - 1)
  const ends = times.length < 2 ? [] : [times[0] as number, times[width] as number]
  // The points of the last hour are whole minutes.
  const length = ends.every((time) => time % 60_000 === 0) ? 5 : 8
  return (
    <div class="plot" aria-hidden="true">
      <p class="axis-y">
        {axisLabels(top, unit).map((label) => (
          <span>{label}</span>
        ))}
      </p>
      <svg
        viewBox={`0 0 ${width} 100`}
        preserveAspectRatio="none"
        aria-hidden="true"
        onPointerMove={(event) => onPoint(Math.round(pointerShare(event) * width))}
      >
        {lines.map((name, i) => (
          <Line values={series.valuesOf(name)} top={top} index={i} />
        ))}
        <path class="grid-lines" d={`M0 0H${width}M0 50H${width}`} />
        <path class="axes" d={`M0 0V100H${width}`} />
        {point !== undefined && <line class="cursor" x1={point} x2={point} y2={100} />}
      </svg>
      <p class="axis-x">
        {ends.map((time) => (
          <span>{clock(time).slice(0, length)}</span>
        ))}
      </p>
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
