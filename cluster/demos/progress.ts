import { SingleBar } from 'cli-progress'

/** Starts a progress bar that disappears when stopped. Prints nothing without a terminal. */
export function startProgressBar(label: string, total: number): SingleBar {
  const bar = new SingleBar({
    format: `  ${label} {bar} {value}/{total}  {eta} s to go`,
    barCompleteChar: '█',
    barIncompleteChar: '░',
    clearOnComplete: true,
    hideCursor: true
  })
  bar.start(total, 0)
  return bar
}

/** Rounds and adds thousands separators: 12,345. */
export function formatCount(value: number): string {
  return String(Math.round(value)).replace(/\B(?=(\d{3})+$)/g, ',')
}
