/** Tests the progress of image fetches while a command waits for a service. */
import test from 'ava'
import { fetchLines } from './fetch-text.ts'
import type { Console } from './parser/command.ts'
import { Screen } from './progress-screen.ts'
import type { NodeJson } from '../api/nodes/node-json.ts'
import type { TaskJson } from '../api/services/task-json.ts'

const nodes = [{ ID: 'id2', Description: { Hostname: 'n2' } }] as NodeJson[]

function linesAt(CurrentBytes: number): string[] {
  const SkeinImageFetch = { CurrentBytes, TotalBytes: 9e6, Sources: ['n1'] }
  const task = { NodeID: 'id2', Spec: { ContainerSpec: { Image: 'web:1' } }, SkeinImageFetch }
  return fetchLines([task, task] as unknown as TaskJson[], nodes)
}

test('without a terminal, a fetch is reported once per node every five seconds', (t) => {
  const written: string[] = []
  const console = { isTerminal: false, write: (text: string) => void written.push(text) }
  const screen = new Screen(console as Console, false)
  for (let second = 0; second <= 10; second++) {
    screen.showFetches(linesAt(second * 500_000), second * 1000)
  }
  t.deepEqual(written, [
    'n2: fetching web:1: 2.5MB of 9MB from n1\n',
    'n2: fetching web:1: 5MB of 9MB from n1\n',
  ])
})
