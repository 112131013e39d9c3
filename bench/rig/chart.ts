import { parse, View } from 'vega'
import { compile, type TopLevelSpec } from 'vega-lite'

// Charts suit light and dark pages: their background is transparent, and their colours have a
// contrast of at least 4.0 with both white and #0d1117.

export const INK = '#717984'
export const FONT = 'system-ui, -apple-system, "Segoe UI", Helvetica, Arial, sans-serif'
export const COLOURS = { teal: '#1a7f8e', orange: '#b8691a', blue: '#3f7fd9' }
export const AXIS_COLOURS = {
  labelColor: INK,
  titleColor: INK,
  gridColor: `${INK}40`,
  domainColor: INK,
  tickColor: INK
}

export async function toSvg(chart: TopLevelSpec): Promise<string> {
  const { spec } = compile({ ...chart, background: 'transparent' })
  return await new View(parse(spec), { renderer: 'none' }).toSVG()
}
