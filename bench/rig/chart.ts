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

/** The title and the style that the plots of the README share. */
export function readmeStyle(text: string, subtitle: string) {
  return {
    title: { text, subtitle, fontSize: 16, offset: 16 },
    padding: 12,
    config: {
      font: FONT,
      view: { stroke: null },
      title: { color: INK, subtitleColor: INK, anchor: 'start', subtitleFontSize: 12 },
      axis: { ...AXIS_COLOURS, labelFontSize: 12, titleFontSize: 12, labelLimit: 0 },
      legend: { labelColor: INK, labelFontSize: 13, labelLimit: 0, orient: 'bottom' },
      range: { category: [...Object.values(COLOURS), INK] }
    }
  } satisfies Partial<TopLevelSpec>
}
