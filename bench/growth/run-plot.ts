import { runPlotCommand } from '../rig/plot-command.ts'
import { plot } from './plot.ts'

await runPlotCommand('growth', plot)
