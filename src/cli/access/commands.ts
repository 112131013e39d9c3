import { CLIENT_SETTINGS } from '../client-settings.ts'
import type { ClientCommand } from '../command-spec.ts'
import { DATA } from '../node/start-settings.ts'
import { count, duration, flag, list, texts } from '../settings.ts'

const ROLE = [['NAME', 'the name of the role']] as const
const USER = [['NAME', 'the name of the user']] as const
const ROLES = list('role', 'ROLE', 'role of the user')
const EXPIRES = duration('expires', 'the token stops working after TIME (default: never)')
const ISSUER = flag('issuer', 'the token can sign short-lived tokens for visitors')
const NO_ISSUER = flag('noIssuer', 'the new token cannot, even if the old one could')
const PERMISSIONS = [
  texts('read', 'PREFIX', 'allow get, scan, watch and backup of keys that begin with PREFIX'),
  texts('write', 'PREFIX', 'allow put and delete of keys that begin with PREFIX'),
  texts('lock', 'PREFIX', 'allow locks whose keys begin with PREFIX'),
  flag('monitor', 'allow reading metrics and the status of the cluster'),
  flag('admin', 'allow everything, including changes of users and of the cluster'),
  count('rate', 'N', 'limit each user to N requests per second and node (default: no limit)'),
  flag('base64url', 'read prefixes as unpadded base64url, for binary keys')
]

export const ACCESS_GROUPS = {
  role: 'manage sets of permissions',
  user: 'manage users and their tokens',
  auth: 'require tokens from all callers'
}

export const ACCESS_COMMANDS: readonly ClientCommand[] = [
  {
    name: 'cluster admit',
    args: [['ID', 'the whole id of the new node, from its log']],
    summary: 'let a new node join',
    description: 'Lets a node join after "cluster set joining approved".',
    flags: [flag('revoke', 'withdraw the admission of a node that has not joined yet')],
    examples: ['keymesh cluster admit 12D3KooWD3eckifWpRn9wQpMG9R9hX3sD158z7EqHWmweQAJU5SA'],
    run: async (invocation) => (await import('./joining.ts')).admit(invocation)
  },
  {
    name: 'role add',
    args: ROLE,
    summary: 'create a role',
    description: 'Creates a role. An empty prefix means all keys. Exits with 1 if it exists.',
    flags: PERMISSIONS,
    examples: [
      'keymesh role add app --read app/ --write app/ --lock app/',
      "keymesh role add support --read '' --monitor",
      'keymesh role add admin --admin'
    ],
    run: async (invocation) => (await import('./roles.ts')).put('role add', invocation)
  },
  {
    name: 'role set',
    args: ROLE,
    summary: 'replace the permissions of a role',
    description: `Replaces all permissions of a role atomically. Open connections are affected
too.`,
    flags: PERMISSIONS,
    examples: ['keymesh role set app --read app/ --read config/ --write app/'],
    run: async (invocation) => (await import('./roles.ts')).put('role set', invocation)
  },
  {
    name: 'role list',
    summary: 'list the roles',
    description: 'Lists the roles and their permissions.',
    examples: ['keymesh role list'],
    run: async (invocation) => (await import('./roles.ts')).list(invocation)
  },
  {
    name: 'role remove',
    args: ROLE,
    summary: 'remove a role',
    description: 'Removes a role. Exits with 1 if a user still has it.',
    examples: ['keymesh role remove app'],
    run: async (invocation) => (await import('./roles.ts')).remove(invocation)
  },
  {
    name: 'user add',
    args: USER,
    summary: 'create a user and print the token',
    description: `Creates a user, and prints only the token on standard output. The cluster keeps
only a hash of the token, so it cannot be shown again.`,
    flags: [ROLES, EXPIRES, ISSUER],
    examples: [
      'keymesh user add ada --role app > ada.token',
      'keymesh user add guest --role support --expires 8h'
    ],
    run: async (invocation) => (await import('./users.ts')).add(invocation)
  },
  {
    name: 'user set',
    args: USER,
    summary: 'replace the roles of a user',
    description: 'Replaces the roles of a user atomically. The token stays valid.',
    flags: [ROLES],
    examples: ['keymesh user set ada --role app --role support'],
    run: async (invocation) => (await import('./users.ts')).set(invocation)
  },
  {
    name: 'user token',
    args: USER,
    summary: 'renew the token of a user',
    description: `Prints a new token. The old one stops working, even on open connections, and
so do the visitor tokens that it has signed.`,
    flags: [EXPIRES, ISSUER, NO_ISSUER],
    examples: ['keymesh user token ada --expires 90d > ada.token'],
    run: async (invocation) => (await import('./users.ts')).renew(invocation)
  },
  {
    name: 'user list',
    summary: 'list the users',
    description: 'Lists the users, their roles, and when their tokens expire.',
    examples: ['keymesh user list'],
    run: async (invocation) => (await import('./users.ts')).list(invocation)
  },
  {
    name: 'user remove',
    args: USER,
    summary: 'remove a user',
    description: 'Removes a user. The token stops working, even on open connections.',
    examples: ['keymesh user remove ada'],
    run: async (invocation) => (await import('./users.ts')).remove(invocation)
  },
  {
    name: 'auth status',
    summary: 'show client addresses, and which callers have no token',
    description: `Shows whether tokens are required, the client address of each node, and the
callers that still use the cluster key or no credentials.`,
    examples: ['keymesh auth status'],
    run: async (invocation) => (await import('./auth.ts')).status(invocation)
  },
  {
    name: 'auth enable',
    summary: 'refuse callers without a token',
    description: `Requires a token from every caller. Only nodes can then log in with the cluster
key. Exits with 1 if there is no admin, or if a node does not accept tokens yet.`,
    examples: ['keymesh auth enable'],
    run: async (invocation) => (await import('./auth.ts')).enable(invocation)
  },
  {
    name: 'auth disable',
    summary: 'accept callers without a token again',
    description: 'Reverts "auth enable". Users and roles are kept, and their tokens keep working.',
    examples: ['keymesh auth disable --token-file admin.token'],
    run: async (invocation) => (await import('./auth.ts')).disable(invocation)
  },
  {
    name: 'auth recover',
    args: USER,
    summary: "get an admin token by using a node's data directory",
    description: `Creates or replaces the user NAME as an admin, and prints the token. The command
logs in with the private key in the data directory of a node. The cluster must
be running.`,
    settings: [
      DATA,
      ...CLIENT_SETTINGS.filter(({ name }) => name === 'timeout' || name === 'json')
    ],
    examples: ['keymesh auth recover root --data /var/lib/keymesh > admin.token'],
    run: async (invocation) => (await import('./recover.ts')).recover(invocation)
  }
]
