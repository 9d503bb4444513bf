/** Checks what a client command loads, because loading takes most of its time. */
import test from 'ava'
import * as fc from 'fast-check'
import { byName } from '../base/wording.ts'
import { manager, runSkein, skein } from './testing/skein.ts'

/** Reports every module that is loaded, and every collator that is created. */
const HOOK = `import { registerHooks } from 'node:module'
const loaded = []
registerHooks({ load: (url, context, next) => (loaded.push(url), next(url, context)) })
Intl.Collator = class extends Intl.Collator { id = loaded.push('Intl.Collator') }
process.on('exit', () => console.error([...loaded, ...process.moduleLoadList].join('\\n')))`

const SLOW_BUILT_INS = /^(?:NativeModule (?:child_process|crypto|http|tls|zlib)|Intl\.Collator)$/
const OTHER_CODE =
  /\/node_modules\/|\/src\/(?:daemon|host|image|mesh|runtime)\/|\/features\/.+(?<!\/commands\.ts)$/
/** Raise this only for a module that every listing needs. Import the others on first use. */
const MODULES_MAX = 85

test('service ls loads no library, no slow built-in module and little of Skein', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  for (const name of ['web-10', 'web-9']) {
    await skein(fixture, 'service', 'create', '--detach', '--name', name, 'web:1')
  }
  const { out, err } = await runSkein({
    args: ['service', 'ls'],
    environment: {
      SKEIN_HOST: `unix://${fixture.socketPath}`,
      NODE_OPTIONS: `--import="data:text/javascript,${encodeURIComponent(HOOK)}"`,
    },
  })
  t.regex(out, /web-9 .*\n.*web-10 /)
  const loaded = err.split('\n')
  const files = loaded.filter((name) => name.startsWith('file:'))
  t.true(files.some((url) => url.endsWith('/service-list.ts')))
  t.deepEqual(
    loaded.filter((name) => SLOW_BUILT_INS.test(name)),
    [],
  )
  t.deepEqual(
    files.filter((url) => OTHER_CODE.test(url)),
    [],
  )
  t.true(files.length <= MODULES_MAX, files.join('\n'))
})

test('names have the order of a collator, whether or not they need one', async (t) => {
  const collator = new Intl.Collator('en', { numeric: true })
  const name = fc.string({ unit: fc.constantFrom(...'_-:./0019abzAé'.split('')), maxLength: 4 })
  const property = fc.property(name, name, name, (prefix, a, b) => {
    const names = [prefix + a, prefix + b] as const
    return Math.sign(byName(...names)) === collator.compare(...names)
  })
  await t.notThrowsAsync(fc.assert(property, { numRuns: 20_000 }))
})
