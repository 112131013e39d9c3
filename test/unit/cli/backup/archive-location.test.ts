import { expect, test } from 'vitest'
import { namesArchive, openStore } from '../../../../src/cli/backup/archive/location.ts'

test('the name of a backup file may begin with "s3:"', () => {
  expect(namesArchive(['s3:monday.backup'])).toBe(false)
  expect(namesArchive(['s3://backups'])).toBe(true)
})

test.each(['s3:backups', 's3:/backups', 'gs://backups'])('%s is no directory', async (location) => {
  await expect(openStore(location)).rejects.toThrow('an archive is a directory or s3://')
})
