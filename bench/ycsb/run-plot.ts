import { runPlotCommand } from '../rig/plot-command.ts'
import { plot } from './plot.ts'

await runPlotCommand('ycsb', plot, 'other runs, or `peers --json`')
