import test from 'ava'
import { folderTable } from './coverage.ts'

test('coverage is summed by folder, and each feature has a row of its own', (t) => {
  const table = folderTable(
    new Map([
      ['src/raft/core/log.ts', { covered: 90, total: 100 }],
      ['src/raft/index.ts', { covered: 0, total: 20 }],
      ['src/features/alerts/cli/list.ts', { covered: 5, total: 10 }],
      ['src/executable.ts', { covered: 0, total: 70 }],
    ]),
  )
  t.deepEqual(table.replaceAll(' ', '').split('\n').slice(2, -1), [
    '|src/|70|0.0%|',
    '|src/features/alerts/|10|50.0%|',
    '|src/raft/|120|75.0%|',
    '|Total|200|47.5%|',
  ])
})
