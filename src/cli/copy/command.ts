import type { ClientCommand } from '../command-spec.ts'
import { flag, list, path, setting } from '../settings.ts'

export const COPY_COMMAND: ClientCommand = {
  name: 'copy',
  copiesData: true,
  summary: 'keep a copy of a prefix in another cluster',
  description: `Copies the keys with a prefix from the cluster of --seed to that of --to, and
follows their changes until Ctrl-C. It waits while a cluster is unreachable, and
resumes from a cursor in the target. The source needs history. Exits with 2 if
the target has other data, or is a copy of another source. The target refuses
others' writes to the copied keys, until you end the copy with --end.`,
  flags: [
    setting('prefix', 'P', 'copy the keys that begin with P'),
    list('to', 'ADDRESS', 'node of the target, as HOST:PORT, multiaddr or URL'),
    setting('toPrefix', 'P', 'replace the prefix with P in the target'),
    path('toTokenFile', 'FILE', 'file with the token of a user of the target'),
    path('toClusterKeyFile', 'FILE', 'file with the pre-shared key of the target'),
    flag('keep', 'ignore deletes and TTLs, so that the target keeps what the source drops'),
    flag('once', 'exit when the target has everything that was written so far'),
    flag('end', 'end the copy, so that its keys in the target become writable'),
    flag('base64url', 'read the prefixes as unpadded base64url')
  ],
  examples: [
    'keymesh copy --prefix out/ --to centre:7201 --to-token-file token --to-prefix site/7/',
    'keymesh copy --seed centre:7201 --token-file token --prefix config/ --to 127.0.0.1:7101',
    'keymesh copy --end --to centre:7201 --to-token-file token --to-prefix site/7/'
  ],
  run: async (invocation) => (await import('./copy.ts')).copyCommand(invocation)
}
