/**
 * The probes that fewer than one seed in 25 reaches, so that their paths need named tests.
 * `--all-probes` demands all others. This list may only shrink: give the seeds the fault or the
 * workload that reaches a new probe. `--count-probes` shows how many seeds reach each.
 */
export const RARE_PROBES: readonly string[] = [
  'backup: the commit of an undo is aborted',
  'mesh: learns from another member that a disk was rolled back',
  'mesh: refuses a known node with another disk',
  'mesh: refuses a removed node',
  'mesh: refuses a rolled-back disk',
  'mesh: restarts after an incomplete join',
  'mesh: stops as the duplicate of an older cluster',
  'local-replicas: drops the state of a replica removed before the restart',
  'local-replicas: finishes a merge after a restart',
  'local-replicas: finishes a split after a restart',
  'local-replicas: ignores a removal based on an older configuration',
  'integrity: reads a damaged log record while it runs',
  'placement: a copy that does not fit is not started',
  'placement: a merge is cancelled before its release',
  'placement: a merge is refused',
  'placement: a node with a low disk sheds partitions',
  'placement: a running move gets another node',
  'placement: partitions move for their size',
  // No fault causes this. A follower acknowledges only what the leader of its term has sent or what
  // is committed, and that leader has both. test/unit/core/raft/raft.test.ts forges the reply.
  'raft: a follower acknowledges an index past the end of the log',
  'replication: a chunk of another transfer is ignored',
  'replication: a follower applies a split before a snapshot',
  'replication: a follower drops the order for a snapshot',
  'replication: a follower has no room for the entries that it missed',
  'replication: a node asks for a shorter history',
  'replication: a replica is removed during a scan',
  'replication: a replica may no longer send its snapshot',
  'replication: a request waits for a long write',
  'replication: a snapshot does not fit on the disk',
  'replication: a snapshot has partitions of another log',
  'replication: a snapshot is refused for lack of disk space',
  'replication: a snapshot is verified without being stored',
  'replication: a snapshot starts again with a shorter history',
  'replication: a snapshot transfer times out',
  'replication: a write waits for a barrier',
  'replication: the log overtakes an incoming snapshot',
  'routing: one copy is rejected while another is in flight',
  'server: a client sends an internal command',
  'server: a placement change fails',
  'server: stops before all leadership is transferred',
  'state: a barrier stops a command',
  'state: a key is lost with the outcome of a command',
  'state: a write comes after the end of its barrier',
  'storage: a term is recovered without its hard state',
  'storage: a torn segment is truncated to nothing',
  'storage: compressible values stay in the tables'
]
