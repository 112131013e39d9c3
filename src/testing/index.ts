export type {
  Fault,
  SimulateOptions,
  Simulation,
  SimulationReport,
  SimulationResult,
  TestCluster,
  TestNode
} from './api.ts'
export { SimulationError } from './errors.ts'
export { simulate } from './simulate.ts'
