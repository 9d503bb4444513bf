import { sep } from 'node:path'
import { Script } from 'node:vm'
import test from 'ava'
import { chunkLoader } from '../src/executable-chunks.ts'
import { chunkScript } from './chunk-script.ts'

function loaderOf(chunks: Record<string, string>): (name: string) => Record<string, unknown> {
  const load = chunkLoader((name) => new Script(chunkScript(chunks[name] ?? '')))
  return (name) => ({ ...load(name as './addon.js') })
}

test('chunks import each other and built-in modules, and are evaluated once', (t) => {
  const load = loaderOf({
    './shared.js': 'var order=[];export{order as log}',
    './effect.js': 'import{log}from"./shared.js";log.push("effect")',
    './package.js': 'var read=()=>({a:1});export default read();',
    './main.js': `import{log as order}from"./shared.js";order.push("main")
      import"./effect.js";import path,{sep}from"node:path";import*as whole from"path"
      var seps=[path.sep,sep,whole.sep],text=\`\nimport"./missing.js";\`;export{order,seps,text}`,
  })
  const text = '\nimport"./missing.js";'
  t.deepEqual(load('./main.js'), { order: ['effect', 'main'], seps: [sep, sep, sep], text })
  t.deepEqual(load('./package.js'), { a: 1, default: { a: 1 } })
  t.throws(() => load('left-pad'), { message: /does not contain left-pad/ })
})

test('import() loads chunks in order, and lets the event loop run between them', async (t) => {
  const { order, start } = loaderOf({
    './log.js': 'var order=[];export{order}',
    './a.js': 'import{order}from"./log.js";order.push("a");setImmediate(()=>order.push("turn"))',
    './b.js': 'import{order}from"./log.js";import"./a.js";var n=order.push("b");export{n}',
    './main.js': 'import{order}from"./log.js";var start=()=>import("./b.js");export{order,start}',
  })('./main.js') as { order: string[]; start: () => Promise<{ n: number }> }
  const [first, second] = await Promise.all([start(), start()])
  t.deepEqual(order, ['a', 'turn', 'b'])
  t.is(first.n, 3)
  t.is(first, second)
})

test('a chunk that changes an exported variable is refused', (t) => {
  for (const change of ['n=1', 'n++', 'n??=1', '[n]=[1]', '({a:n=1}={})', 'for(n of []);']) {
    t.throws(() => chunkScript(`var n;function f(){${change}}export{n}`), { message: /"n" is exp/ })
  }
  t.notThrows(() => chunkScript('var n,m;n={};function f(){n.n=1;m=n;[m=n]=[]}export{n}'))
})
