import { settingRows } from '../../base/protocol/settings/table.ts'

/** The settings that are flags of `cluster plan`. Its `--balance` also takes the value `load`. */
export const PREVIEW_FLAGS = settingRows()
  .filter(
    ({ field, moves }) => (moves === 'replicas' || moves === 'leaders') && field !== 'balance'
  )
  .map((row) => ({ ...row, flag: row.name.replace(/-(.)/g, (_, first) => first.toUpperCase()) }))
