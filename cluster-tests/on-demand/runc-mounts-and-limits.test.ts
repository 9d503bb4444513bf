/** Compares mounts and limits with dockerd on a node that has runc but not crun. */
import { comparison } from '../docker-comparison/comparison.ts'
import {
  LIMIT_DIFFERENCES,
  limits,
  propagation,
  tmpfs,
} from '../docker-comparison/mount-scenarios.ts'

const compare = comparison('runc-mounts-and-limits', { without: 'crun' })

compare('the node uses runc (long)', async (engine) => {
  const info = await engine.ok('info')
  engine.record(
    'uses runc',
    /Default Runtime: runc|Executor: runc/.test(info) && !/crun\+\w+ ran/.test(info),
  )
})
compare('runc propagates mounts (long)', propagation)
compare('runc applies tmpfs options (long)', tmpfs)
compare('runc sets and updates limits (long)', limits, LIMIT_DIFFERENCES)
