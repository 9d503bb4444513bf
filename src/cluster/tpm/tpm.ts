/**
 * Seals small secrets to a TPM 2.0. Nothing is stored in the TPM: each operation derives the same
 * primary key from the owner hierarchy's seed, which changes only when the TPM is cleared.
 *
 * - Secrets cross the bus in sessions that are salted with the primary key, and so are encrypted.
 * - All objects have `noda`. Otherwise, every power cut would count as a failed authorisation and
 *   eventually lock the TPM. There is no password to guess.
 * - An object that is bound to PCRs lacks `userwithauth`, so only its policy can unseal it.
 */
import type { Clock } from '../../base/clock.ts'
import { preconditionError, SwarmError } from '../../base/errors.ts'
import { TpmTools } from './tpm-tools.ts'

export interface PcrSelection {
  /** A hash algorithm, such as `sha256`. */
  readonly bank: string
  /** In ascending order. */
  readonly indexes: readonly number[]
}

export interface TpmOptions {
  /** Selects the TPM, in the syntax of `TPM2TOOLS_TCTI`. */
  readonly tcti: string
  readonly pcrs?: PcrSelection | undefined
}

/** A sealed secret. Binary fields are in base64. */
export interface SealedObject {
  /** The public part of the primary key, which identifies the TPM. */
  readonly primary: string
  readonly public: string
  readonly private: string
  /** The values, in hex, only serve to explain a failure. The TPM enforces the policy. */
  readonly pcrs?: (PcrSelection & { readonly values: readonly string[] }) | undefined
}

const PRIMARY = 'primary.ctx'
const PRIMARY_TEMPLATE = [
  '--hierarchy=o',
  '--hash-algorithm=sha256',
  '--key-algorithm=ecc256:null:aes128cfb',
  '--attributes=fixedtpm|fixedparent|sensitivedataorigin|userwithauth|noda|restricted|decrypt',
]
const OBJECT_FILES = [`--parent-context=${PRIMARY}`, '--public=public', '--private=private']
const SALTED = `--key-context=${PRIMARY}`

/** The secret was sealed by another TPM, or by this one before it was cleared. */
export class ForeignTpmError extends SwarmError {
  constructor() {
    super('FAILED_PRECONDITION', 'the key was sealed by another TPM, or this TPM has been cleared')
  }
}

/** Formats a selection for tpm2-tools and for users. Returns '' if there is none. */
export function pcrText(pcrs: PcrSelection | undefined): string {
  return pcrs === undefined ? '' : `${pcrs.bank}:${pcrs.indexes.join(',')}`
}

/** All methods throw UNAVAILABLE or TIMED_OUT if the TPM or the tools do not work. */
export class Tpm {
  readonly #clock: Clock
  readonly #options: TpmOptions

  constructor(components: { readonly clock: Clock }, options: TpmOptions) {
    this.#clock = components.clock
    this.#options = options
  }

  /** Checks that the TPM responds and has the selected PCRs. @throws FAILED_PRECONDITION */
  async check(): Promise<void> {
    await using tools = await this.#openTools()
    await assertActive(tools, this.#options.pcrs)
  }

  /** Seals up to 64 bytes to the current values of the PCRs. @throws FAILED_PRECONDITION */
  async seal(secret: Uint8Array): Promise<SealedObject> {
    await using tools = await this.#openTools()
    const { pcrs: selection } = this.#options
    await assertActive(tools, selection)
    const pcrs = selection && { ...selection, values: await readPcrs(tools, selection) }
    const primary = await createPrimary(tools)
    if (pcrs !== undefined) {
      await tools.withSession([], (trial) =>
        tools.run('policypcr', ['-S', trial, '--pcr-list', pcrText(pcrs), '--policy=policy']),
      )
    }
    const access =
      pcrs === undefined
        ? ['--attributes=fixedtpm|fixedparent|noda|userwithauth']
        : ['--attributes=fixedtpm|fixedparent|noda|adminwithpolicy', '--policy=policy']
    await tools.withSession(['--hmac-session', SALTED], (session) => {
      const args = [...OBJECT_FILES, ...access, '--sealing-input=-', '-P', `session:${session}`]
      return tools.runAndFlush('create', args, Buffer.from(secret).toString('hex'))
    })
    const parts = { public: await tools.read('public'), private: await tools.read('private') }
    return { primary, ...parts, pcrs }
  }

  /** @throws ForeignTpmError; FAILED_PRECONDITION if a PCR has changed */
  async unseal(object: SealedObject): Promise<Uint8Array> {
    await using tools = await this.#openTools()
    const { pcrs } = object
    if ((await createPrimary(tools)) !== object.primary) throw new ForeignTpmError()
    if (pcrs !== undefined) await assertUnchanged(tools, pcrs)
    await tools.write('public', object.public)
    await tools.write('private', object.private)
    await tools.runAndFlush('load', [...OBJECT_FILES, '--key-context=object.ctx'])
    const type = pcrs === undefined ? '--hmac-session' : '--policy-session'
    const hex = await tools.withSession([type, SALTED], async (session) => {
      if (pcrs !== undefined) await tools.run('policypcr', ['-S', session, '-l', pcrText(pcrs)])
      return await tools.runAndFlush('unseal', ['-c', 'object.ctx', '-p', `session:${session}`])
    })
    return new Uint8Array(Buffer.from(hex, 'hex'))
  }

  #openTools(): Promise<TpmTools> {
    return TpmTools.open(this.#clock, this.#options.tcti)
  }
}

/** Returns the key's public part. */
async function createPrimary(tools: TpmTools): Promise<string> {
  await tools.runAndFlush('createprimary', [...PRIMARY_TEMPLATE, '-c', PRIMARY, '-o', 'primary'])
  return await tools.read('primary')
}

/** A TPM ignores the PCRs of an inactive bank, so a policy with them would always be satisfied. */
async function assertActive(tools: TpmTools, pcrs: PcrSelection | undefined): Promise<void> {
  const output = await tools.run('getcap', ['pcrs'])
  if (pcrs === undefined) return
  const banks = [...output.matchAll(/- (\w+): \[([\d, ]*)\]/g)]
    .filter(([, , list = '']) => {
      const indexes = list.match(/\d+/g)?.map(Number) ?? []
      return pcrs.indexes.every((index) => indexes.includes(index))
    })
    .map(([, bank]) => bank)
  if (banks.includes(pcrs.bank)) return
  const choice = `(active banks: ${banks.join(', ') || 'none'}); change --unlock-tpm-pcrs`
  throw preconditionError(`the TPM's ${pcrs.bank} PCR bank is not active ${choice}`)
}

async function readPcrs(tools: TpmTools, pcrs: PcrSelection): Promise<readonly string[]> {
  const output = await tools.run('pcrread', [pcrText(pcrs)])
  return [...output.matchAll(/: 0x(\w+)/g)].map(([, value = '']) => value)
}

async function assertUnchanged(
  tools: TpmTools,
  pcrs: NonNullable<SealedObject['pcrs']>,
): Promise<void> {
  await assertActive(tools, pcrs)
  const current = await readPcrs(tools, pcrs)
  const indexes = pcrs.indexes.filter((_, position) => current[position] !== pcrs.values[position])
  if (indexes.length === 0) return
  const subject = indexes.length === 1 ? 'PCR' : 'PCRs'
  const message = `${subject} ${pcrText({ ...pcrs, indexes })} changed after the key was sealed`
  throw preconditionError(message)
}

/** Returns the selected PCRs that still had their initial value, and so protect nothing. */
export function unmeasuredPcrs({ pcrs }: SealedObject): readonly number[] {
  return pcrs?.indexes.filter((_, at) => /^(?:0+|F+)$/i.test(pcrs.values[at] ?? '')) ?? []
}
