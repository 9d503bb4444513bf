/**
 * Writes a software bill of materials in the CycloneDX format. `npm sbom --omit=dev` would leave out
 * Node and the dashboard's libraries, which are development dependencies but are shipped. This
 * script therefore takes npm's full list, and keeps what the shipped packages depend on. It adds
 * the Debian packages whose programs the executables carry.
 */
import { execFileSync } from 'node:child_process'
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { carriedSet } from './carried-programs.ts'
import { PROCESSORS, isProcessor, type Processor } from './processors.ts'
import { HELP, parseCommandLine } from './usage.ts'

const ROOT = join(import.meta.dirname, '..')

const USAGE = `Usage: npm run -s sbom >skein.cdx.json

Print a CycloneDX list of the packages that Skein ships, with their versions, checksums and
licences. It is built from the lock file and from the Debian packages that the executables carry,
which it downloads. It covers all platforms.

  -h, --help  Show this help
`

/** The local package that depends on the Node binaries. */
const NODE_PACKAGE = 'skein-node'

interface Component {
  /** The package's name and version, as `NAME@VERSION`. */
  readonly 'bom-ref': string
  readonly name: string
  readonly version: string
  readonly scope: string
  readonly type?: string
  readonly purl?: string
  readonly cpe?: string
  readonly properties?: readonly { readonly name: string; readonly value?: string }[]
}

interface Sbom {
  readonly metadata: { readonly component: Component }
  readonly components: readonly Component[]
  readonly dependencies: readonly { readonly ref: string; readonly dependsOn: readonly string[] }[]
}

function readManifest(): { readonly name: string; readonly dependencies: object } {
  return JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8'))
}

/** Returns the packages that the dashboard's browser code imports. */
function dashboardLibraries(): readonly string[] {
  const options = { cwd: ROOT, exclude: ['**/*.test.ts'] }
  return globSync('src/features/dashboard/web/**/*.{ts,tsx}', options).flatMap(
    (path) =>
      readFileSync(join(ROOT, path), 'utf8').match(
        /(?<=(?:from |import[ (])')(?:@[\w-]+\/)?\w[\w.-]*/g,
      ) ?? [],
  )
}

function shippedComponent({ properties = [], ...component }: Component): Component {
  const isNode = component.name.startsWith('node-linux-')
  const kept = properties.filter(({ name }) => name !== 'cdx:npm:package:development')
  return {
    ...component,
    // npm calls every development dependency optional.
    scope: isNode || kept.length < properties.length ? 'required' : component.scope,
    // Scanners look up Node's vulnerabilities by this name, not by that of its npm package.
    ...(isNode && { cpe: `cpe:2.3:a:nodejs:node.js:${component.version}:*:*:*:*:*:*:*` }),
    properties: kept,
  }
}

function carriedComponents(processor: Processor): Component[] {
  return carriedSet(processor).packages.map(({ name, version, suite, sources }) => {
    const qualifiers = `arch=${PROCESSORS[processor].debian}&distro=${suite}`
    const purl = `pkg:deb/debian/${name}@${encodeURIComponent(version)}?${qualifiers}`
    const properties = sources.map((value) => ({ name: 'skein:debian:source', value }))
    const type = name.startsWith('lib') ? 'library' : 'application'
    return { 'bom-ref': purl, type, name, version, scope: 'required', purl, properties }
  })
}

export function buildSbom(processors = Object.keys(PROCESSORS).filter(isProcessor)): Sbom {
  const args = ['sbom', '--sbom-format=cyclonedx', '--sbom-type=application', '--package-lock-only']
  const output = execFileSync('npm', [...args, '--include=dev'], { cwd: ROOT, maxBuffer: Infinity })
  const all = JSON.parse(output.toString()) as Sbom
  const { name, dependencies } = readManifest()
  const root = all.metadata.component['bom-ref']
  const graph = new Map(all.dependencies.map(({ ref, dependsOn }) => [ref, dependsOn]))
  const direct = new Set([...Object.keys(dependencies), ...dashboardLibraries(), NODE_PACKAGE])
  const isDirect = (ref: string): boolean => direct.has(ref.slice(0, ref.lastIndexOf('@')))
  graph.set(root, graph.get(root)?.filter(isDirect) ?? [])
  const shipped = new Set([root])
  for (const ref of shipped) for (const next of graph.get(ref) ?? []) shipped.add(next)
  const carried = processors.flatMap(carriedComponents)
  const carriedRefs = carried.map((one) => one['bom-ref'])
  graph.set(root, [...(graph.get(root) ?? []), ...carriedRefs])
  const fromNpm = all.components.filter((one) => shipped.has(one['bom-ref']))
  return {
    ...all,
    // npm names the project after the checkout's directory.
    metadata: { ...all.metadata, component: { ...all.metadata.component, name } },
    components: [...fromNpm.map(shippedComponent), ...carried],
    dependencies: [...shipped, ...carriedRefs].map((ref) => ({
      ref,
      dependsOn: graph.get(ref) ?? [],
    })),
  }
}

if (import.meta.main) {
  parseCommandLine(USAGE, { options: { help: HELP } })
  process.stdout.write(`${JSON.stringify(buildSbom(), null, 2)}\n`)
}
