import { type SettingRow, settingRows } from '../../base/protocol/settings/table.ts'
import { YES } from '../client-settings.ts'
import type { ClientCommand } from '../command-spec.ts'
import { anyText, flag, list, setting } from '../settings.ts'
import { PREVIEW_FLAGS } from './preview-flags.ts'

const WAIT = flag('wait', 'print progress until all moves have finished')
const NODE = [
  'NODE',
  'the id of a node, the id suffix that `cluster nodes` shows, or its host name or IP address'
] as const

const helpLine = ({ name, type, meaning }: SettingRow): string =>
  `  ${`${name} ${type.placeholder}`.padEnd(20)} ${meaning}`

export const CLUSTER_COMMANDS: readonly ClientCommand[] = [
  {
    name: 'cluster nodes',
    summary: 'list the nodes',
    description: 'Lists the state, load and addresses of each node.',
    examples: ['keymesh cluster nodes', 'keymesh cluster nodes --json  # with full ids'],
    run: async (invocation) => (await import('./status.ts')).nodes(invocation)
  },
  {
    name: 'cluster partitions',
    summary: 'list the partitions and their replicas',
    description: 'Lists the state, leader and replicas of each partition.',
    flags: [flag('top', 'list the largest and busiest ones, and why; needs the admin permission')],
    examples: ['keymesh cluster partitions', 'keymesh cluster partitions --json  # with full ids'],
    run: async (invocation) => (await import('./status.ts')).partitions(invocation)
  },
  {
    name: 'cluster can-stop',
    args: [['[NODE]', NODE[1]]],
    summary: 'check whether a node or a zone can be stopped now',
    description: `Exits with 0 if every partition keeps a majority of reachable and current
replicas without the node or zone and every broken link keeps a relay, with 1 if
not, with 2 if the node or zone is unknown, and with 3 if no node responds. All
processes of the node's machine count as stopped. Changes nothing.`,
    flags: [
      setting('zone', 'NAME', 'check all nodes of this zone together, instead of NODE'),
      flag('wait', 'wait until the answer is yes; exit with 1 once a --timeout flag runs out')
    ],
    examples: [
      'keymesh cluster can-stop 3fGh7KqW',
      'keymesh cluster can-stop --zone east',
      'keymesh cluster can-stop node-2 --wait --timeout 5m'
    ],
    run: async (invocation) => (await import('./can-stop.ts')).canStop(invocation)
  },
  {
    name: 'cluster plan',
    summary: 'show pending moves, or preview a change',
    description: `Shows the replica moves that are running or waiting. With options, shows the
moves that a change would cause, or why it would be rejected. Changes nothing.`,
    flags: [
      list('drain', 'NODE', 'preview draining NODE'),
      list('remove', 'NODE', 'preview removing NODE'),
      ...PREVIEW_FLAGS.map(({ flag, name, type }) =>
        anyText(flag, type.placeholder, `preview this value of the setting ${name}`)
      ),
      list('weight', 'NODE=WEIGHT', 'preview a weight'),
      anyText('balance', 'BY', 'preview balancing by size, load or count'),
      flag('regroup', 'preview a regrouping')
    ],
    examples: [
      'keymesh cluster plan',
      'keymesh cluster plan --remove 3fGh7KqW',
      'keymesh cluster plan --replicas 5 --json  # lists every move'
    ],
    run: async (invocation) => (await import('./plan.ts')).plan(invocation)
  },
  {
    name: 'cluster wait',
    summary: 'wait until all moves have finished',
    description: `Prints the progress of the moves until they have finished, for example after a
node has joined. Exits with 1 if the remaining moves wait for disk space.`,
    examples: ['keymesh cluster wait'],
    run: async (invocation) => (await import('./change.ts')).wait(invocation)
  },
  {
    name: 'cluster drain',
    args: [NODE],
    summary: 'move all replicas off a node',
    description: `Moves all replicas off a node, for example before maintenance. The node stays a
member. Exits with 1 if too few nodes would remain, or if it is the last relay
of a broken link.`,
    flags: [WAIT],
    examples: ['keymesh cluster drain 3fGh7KqW --wait'],
    run: async (invocation) => (await import('./change.ts')).changeNode('drain', invocation)
  },
  {
    name: 'cluster undrain',
    args: [NODE],
    summary: 'allow replicas on a drained node again',
    description: 'Reverts a drain or an unfinished removal, so that the node gets replicas again.',
    flags: [WAIT],
    examples: ['keymesh cluster undrain 3fGh7KqW'],
    run: async (invocation) => (await import('./change.ts')).changeNode('undrain', invocation)
  },
  {
    name: 'cluster weight',
    args: [NODE, ['WEIGHT', 'from 0.01 to 100; the default is 1']],
    summary: 'set the relative capacity of a node',
    description: 'Gives a node replicas and leaders in proportion to its weight.',
    flags: [WAIT],
    examples: ['keymesh cluster weight 3fGh7KqW 2 --wait'],
    run: async (invocation) => (await import('./weight.ts')).weight(invocation)
  },
  {
    name: 'cluster balance',
    args: [['BY', 'size, or load for the work of the last ten minutes']],
    summary: 'even out the data or the load now',
    description: `Moves partitions so that the nodes have equal shares of the bytes, or of the
work. A balance by load holds until the next "cluster balance". Preview it with
"keymesh cluster plan --balance BY". Needs the setting "balance size".`,
    flags: [WAIT],
    examples: ['keymesh cluster balance load --wait'],
    run: async (invocation) => (await import('./balance.ts')).balance(invocation)
  },
  {
    name: 'cluster regroup',
    summary: 'move partitions to the fewest sets of nodes',
    description: `Joins and removals copy little data, which can leave more logs than necessary.
This removes them. Preview it with "keymesh cluster plan --regroup".`,
    flags: [WAIT],
    examples: ['keymesh cluster regroup --wait'],
    run: async (invocation) => (await import('./change.ts')).regroup(invocation)
  },
  {
    name: 'cluster remove',
    args: [NODE],
    summary: 'remove a node permanently',
    description: `Moves all replicas off a node, then removes it from the cluster permanently. The
node may be down. Exits with 1 if too few nodes would remain, or if it is the
last relay of a broken link.`,
    flags: [WAIT],
    examples: ['keymesh cluster remove 3fGh7KqW --wait'],
    run: async (invocation) => (await import('./change.ts')).changeNode('remove', invocation)
  },
  {
    name: 'cluster set',
    args: [
      ['[NAME]', 'the setting to change; without it, all settings but joining are listed'],
      ['[VALUE]', 'the new value']
    ],
    summary: 'show or change cluster settings',
    description: `Changes a setting of the whole cluster, or lists the current values:

${settingRows().map(helpLine).join('\n')}
  joining MODE         open or approved; "auth status" shows if it is approved

On a terminal, it asks before "history 0" and "replicas 1", which delete data,
except with --json or any redirection.`,
    flags: [WAIT, YES],
    examples: [
      'keymesh cluster set',
      'keymesh cluster set replicas 5 --wait',
      'keymesh cluster set replace-after 30m',
      'keymesh cluster set history 24h',
      'keymesh cluster set move-rate 8MiB',
      "keymesh cluster set leader-zones a,b  # '' for all zones"
    ],
    run: async (invocation) => (await import('./set.ts')).set(invocation)
  },
  {
    name: 'cluster upgrade',
    summary: 'finish a rolling upgrade',
    description: `Enables the features of a new version after all nodes run it. Afterwards, nodes
cannot be downgraded. Exits with 1 if a node is down or too old. Begin every
upgrade with "keymesh backup".`,
    examples: ['keymesh cluster upgrade'],
    run: async (invocation) => (await import('./change.ts')).upgrade(invocation)
  }
]
