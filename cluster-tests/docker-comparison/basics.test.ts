/** Compares the commands of a first day with Docker: run, list, rename, copy and remove. */
import { IMAGE } from '../harness/swarm.ts'
import { comparison } from './comparison.ts'

const compare = comparison('basics')

compare('a container runs, and can be listed, renamed and removed', async (engine) => {
  await engine.check('run', '--rm', IMAGE, 'sh', '-c', 'echo out; echo err >&2; exit 3')
  await engine.check('run', '-d', '--name', 'web', '-p', '8080:80', IMAGE)
  await engine.check('ps', '--format', '{{.Names}} {{.Image}} {{.State}}')
  await engine.check('rename', 'web', 'site')
  await engine.checkRequest('GET', '/containers/web/json')
  const copy = 'echo hi >f && docker cp -q f site:/tmp/f && docker exec site cat /tmp/f'
  engine.record('copy a file', await engine.shell(copy))
  await engine.check('rm', '-f', 'site')
})
