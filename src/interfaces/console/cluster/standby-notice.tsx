import { standbyNoteOf } from '../../../base/protocol/inspection/advice.ts'
import type { ClusterStatus } from '../../../base/protocol/inspection/api.ts'
import { Notice } from '../components/layout.tsx'
import { clock, dateTime, duration, sentence } from '../text/format.ts'

/** Appears above every view, because it explains old values and refused writes. */
export function StandbyNotice({ cluster: { standby, warnings } }: { cluster: ClusterStatus }) {
  if (standby === undefined) return null
  const { source, incomplete, time, lagMs = 0 } = standby
  const note = standbyNoteOf(standby)
  const isBehind = warnings?.some(({ type }) => type === 'standby-lag')
  const lag = lagMs < 10_000 ? `${(lagMs / 1_000).toFixed(1)}\u00a0s` : duration(lagMs)
  return (
    <Notice tone={note || isBehind ? 'warn' : 'ok'}>
      <b>This cluster is {incomplete ? 'an incomplete' : 'a'} standby, and refuses writes.</b>{' '}
      {note && sentence(note)}
      <small class="below" aria-live="off">
        {source && `Its source is cluster ${source}. `}
        {time &&
          `It has copied up to ${dateTime(time)}${clock(time).slice(-3)}, and is ${lag} behind.`}
      </small>
    </Notice>
  )
}
