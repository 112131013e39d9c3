import type { Application } from './application.ts'
import { RETWIS } from './retwis.ts'
import { SMALLBANK } from './smallbank.ts'
import { TPCC } from './tpcc/tpcc.ts'

export type ApplicationName = 'tpcc' | 'smallbank' | 'retwis'

export const APPLICATIONS: Readonly<Record<ApplicationName, Application>> = {
  tpcc: TPCC,
  smallbank: SMALLBANK,
  retwis: RETWIS
}
