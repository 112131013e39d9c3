import { digits } from './figures.ts'
import { terminalTable } from './report.ts'

export interface Measurement {
  readonly what: string
  readonly value: number
  readonly unit: string
}

export function measurementTable(measurements: readonly Measurement[]): string {
  const table = terminalTable(['figure', 'measured'])
  table.push(...measurements.map(measurementRow))
  return table.toString()
}

export function measurementRow({ what, value, unit }: Measurement): string[] {
  return [what, `${value === 0 ? '0' : digits(value)} ${unit}`]
}
