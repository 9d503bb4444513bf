/**
 * Collects the programs that the single executable carries from Debian's packages, with every
 * library that they load and with their licences. `src/host/carried/` unpacks and runs them.
 */
import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { copyFileSync, existsSync, globSync, mkdirSync, mkdtempSync, readFileSync } from 'node:fs'
import { readlinkSync, renameSync, rmSync, writeFileSync, lstatSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { defined } from '../src/base/assert.ts'
import { ASSET_PREFIX, LICENCES_FILE, LINKER_FILE } from '../src/host/carried/manifest.ts'
import { MANIFEST_ASSET, commandFile } from '../src/host/carried/manifest.ts'
import type { CarriedProgram, Manifest } from '../src/host/carried/manifest.ts'
import { ALL_PROGRAMS, type HostProgram } from '../src/host/requirements/programs.ts'
import { fetchPackages, type DebianPackage } from './debian-packages.ts'
import { PROCESSORS, type Processor } from './processors.ts'

const ROOT = join(import.meta.dirname, '..')

/** Holds the results of earlier builds. A release deletes it first. */
export const CARRIED_CACHE = join(ROOT, 'build/carried')

const CARRIED = ALL_PROGRAMS.filter(({ carried }) => carried !== undefined)
/** This package has the texts of the common licences. */
const LICENCE_PACKAGE = 'base-files'
const RECIPE = ['carried-programs.ts', 'debian-packages.ts']
const PACKAGES_FILE = 'packages.json'
const ID_LENGTH = 12

export type CarriedPackage = Omit<DebianPackage, 'root'>

export interface CarriedSet {
  /** The paths of the files to embed, by their asset names. */
  readonly assets: Readonly<Record<string, string>>
  /** The packages from which at least one file is taken. */
  readonly packages: readonly CarriedPackage[]
  readonly licencesPath: string
}

/** Downloads the packages once a month, so that builds follow Debian's security updates. */
export function carriedSet(processor: Processor): CarriedSet {
  const month = new Date().toISOString().slice(0, 7)
  const scripts = RECIPE.map((name) => readFileSync(join(import.meta.dirname, name), 'utf8'))
  const key = hash(JSON.stringify([month, scripts, CARRIED])).slice(0, ID_LENGTH)
  const directory = join(CARRIED_CACHE, `${processor}-${key}`)
  if (!existsSync(directory)) build(processor, directory)
  const read = (name: string): unknown => JSON.parse(readFileSync(join(directory, name), 'utf8'))
  const manifest = basename(MANIFEST_ASSET)
  const { programs } = read(manifest) as Manifest
  const files = [manifest, ...Object.values(programs).flatMap((one) => Object.keys(one.files))]
  return {
    assets: Object.fromEntries(files.map((file) => [ASSET_PREFIX + file, join(directory, file)])),
    packages: read(PACKAGES_FILE) as CarriedPackage[],
    licencesPath: join(directory, LICENCES_FILE),
  }
}

function build(processor: Processor, directory: string): void {
  process.stderr.write(`skein: downloading the programs to carry from Debian\n`)
  mkdirSync(CARRIED_CACHE, { recursive: true })
  const scratch = mkdtempSync(join(CARRIED_CACHE, 'download-'))
  try {
    const names = [LICENCE_PACKAGE, ...CARRIED.flatMap(({ packages }) => packages.apt ?? [])]
    const { debian: architecture, machine } = PROCESSORS[processor]
    const packages = fetchPackages(names, { architecture, directory: scratch })
    const target = join(scratch, 'result')
    collect(new PackageFiles(packages, `usr/lib/${machine}-linux-gnu`), target)
    // A concurrent build may have finished first.
    if (existsSync(directory)) return
    for (const old of globSync(join(CARRIED_CACHE, `${processor}-*`)))
      rmSync(old, { recursive: true })
    renameSync(target, directory)
  } finally {
    rmSync(scratch, { recursive: true })
  }
}

/** A file of a package. */
interface Origin {
  readonly path: string
  readonly owner: DebianPackage
}

/** Looks up files as if all the packages were installed. */
class PackageFiles {
  readonly #packages: readonly DebianPackage[]
  readonly #libraries: string

  constructor(packages: readonly DebianPackage[], libraries: string) {
    this.#packages = packages
    this.#libraries = libraries
  }

  /** Returns the first of these files that exists, after following symbolic links. */
  find(...files: readonly string[]): Origin {
    for (const file of files) {
      for (const owner of this.#packages) {
        const path = join(owner.root, file)
        const stats = lstatSync(path, { throwIfNoEntry: false })
        if (stats === undefined) continue
        if (!stats.isSymbolicLink()) return { path, owner }
        const target = readlinkSync(path)
        return this.find(target.startsWith('/') ? target : join(dirname(file), target))
      }
    }
    throw new Error(`none of Debian's packages has ${files.join(' or ')}`)
  }

  /** Returns the program's files and everything that they load, by their paths among the carried files. */
  closure({ carried: commands = [], carriedData = [] }: HostProgram): Map<string, Origin> {
    const origins = new Map(
      commands.map((name) => [commandFile(name), this.find(`usr/bin/${name}`, `usr/sbin/${name}`)]),
    )
    for (const { path } of origins.values()) {
      const headers = execFileSync('readelf', ['--dynamic', '--program-headers', path], {
        encoding: 'utf8',
        env: { ...process.env, LC_ALL: 'C' },
      })
      for (const [, file = ''] of headers.matchAll(/(?:library: \[|interpreter: )(.+)\]/g)) {
        const name = basename(file)
        const target = name.startsWith('ld-linux') ? LINKER_FILE : join(dirname(LINKER_FILE), name)
        if (!origins.has(target)) origins.set(target, this.find(join(this.#libraries, name)))
      }
    }
    for (const file of carriedData) origins.set(file, this.find(file))
    return origins
  }
}

/** Writes the files, their manifest and the list of their packages to `target`. */
function collect(files: PackageFiles, target: string): void {
  const closures = new Map(CARRIED.map((one) => [one, files.closure(one)]))
  const origins = new Map([...closures.values()].flatMap((closure) => [...closure]))
  for (const [file, { path }] of origins) {
    mkdirSync(dirname(join(target, file)), { recursive: true })
    copyFileSync(path, join(target, file))
  }
  const packages = [...new Set(origins.values().map(({ owner }) => owner))]
    .map(({ name, version, suite, sources }) => ({ name, version, suite, sources }))
    .toSorted((a, b) => (a.name < b.name ? -1 : 1))
  writeFileSync(join(target, PACKAGES_FILE), JSON.stringify(packages))
  writeFileSync(join(target, LICENCES_FILE), licenceText(files, packages))

  const describe = (program: HostProgram, paths: readonly string[]): CarriedProgram => {
    const owner = packages.find(({ name }) => name === program.packages.apt)
    return {
      version: upstreamVersion(defined(owner, `the package of ${program.name}`)),
      files: Object.fromEntries(
        paths.map((path) => [path, hash(readFileSync(join(target, path)))]),
      ),
    }
  }
  const programs = Object.fromEntries(
    Array.from(closures, ([program, closure]) => [
      program.name,
      describe(program, [LICENCES_FILE, ...closure.keys()]),
    ]),
  )
  const manifest: Manifest = { id: hash(JSON.stringify(programs)).slice(0, ID_LENGTH), programs }
  writeFileSync(join(target, basename(MANIFEST_ASSET)), JSON.stringify(manifest))
}

/** Leaves out the epoch and Debian's own suffixes. */
function upstreamVersion({ version }: CarriedPackage): string {
  return /^(?:\d+:)?([\d.]+)/.exec(version)?.[1] ?? version
}

function licenceText(files: PackageFiles, packages: readonly CarriedPackage[]): string {
  const section = (title: string, text: string): string => `\n===== ${title} =====\n\n${text}`
  const notices = packages.map(({ name, version, sources }) => {
    // The directory can be a link to that of another package.
    const { path } = files.find(`usr/share/doc/${name}`)
    const copyright = readFileSync(join(path, 'copyright'), 'utf8')
    return section(`${name} ${version}`, `Source packages: ${sources.join(' ')}\n\n${copyright}`)
  })
  const mentioned = new Set(notices.join('').match(/usr\/share\/common-licenses\/[\w.-]*\w/g))
  const base = files.find('usr/share/common-licenses').owner.root
  const common = [...mentioned]
    .filter((file) => existsSync(join(base, file)))
    .toSorted()
    .map((file) => section(`/${file}`, readFileSync(join(base, file), 'utf8')))
  return `Skein's single executable carries unmodified files from the Debian packages that are listed
below. They run as separate programs, and each is under its own licence.

Each section names its source packages as NAME=VERSION. Any after the first are linked into the
program statically, and their licences are in their own debian/copyright. To get the complete source
of one, run "apt-get source NAME=VERSION" on Debian, or download it from
https://snapshot.debian.org/package/NAME/VERSION/, which also keeps the versions that were replaced.
${[...notices, ...common].join('')}`
}

function hash(content: string | Uint8Array): string {
  return createHash('sha256').update(content).digest('hex')
}
