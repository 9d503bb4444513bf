/** A client that reads from the daemon, but records its writes instead of sending them. */
import type { PredictionJson } from '../api/dry-run/prediction-json.ts'
import type { Step } from '../api/dry-run/steps.ts'
import { indentedMessage } from '../base/printable.ts'
import { withoutUndefined } from '../base/without-undefined.ts'
import { ApiClient, ApiError, type CallOptions } from '../client/connection.ts'
import { CommandError } from '../base/command-error.ts'
import { SwarmApi } from '../client/swarm-api.ts'
import { READABLE, type Prediction } from './prediction-text.ts'
import { NEW_CONTENT, readableChanges, type LocalSources } from './readable-changes.ts'

export class RecordingClient extends ApiClient {
  readonly steps: Step[] = []
  /** Lets the text of a prediction name local files instead of the secrets that carry them. */
  localSources: LocalSources = new Map()
  /** Sends requests instead of recording them. */
  readonly daemon: ApiClient

  constructor({ host, command, endpoint }: ApiClient) {
    super(host, command, endpoint)
    this.daemon = new ApiClient(host, command, endpoint)
  }

  /** A recorded request resolves to an empty ID, which the daemon replaces in later steps. */
  override async call(method: string, path: string, options: CallOptions = {}): Promise<unknown> {
    if (method === 'GET') return await super.call(method, path, options)
    if (path === '/skein/validate') return await this.#validate(options)
    const { query = {}, body: Body, headers = {} } = options
    const Query = Object.fromEntries(
      Object.entries(query).flatMap(([name, value]) =>
        value === undefined ? [] : [[name, String(value)]],
      ),
    )
    const RegistryAuth = headers['X-Registry-Auth']
    this.steps.push({
      Method: method,
      Path: path,
      Query,
      Body,
      ...withoutUndefined({ RegistryAuth }),
    })
    return { ID: '' }
  }

  /**
   * Asks the daemon what the recorded requests would do.
   * @throws the ApiError with which one of them would fail
   */
  async predict(): Promise<Prediction> {
    const body = { Steps: this.steps }
    const result = await this.#ask(this.daemon.request('POST /skein/dry-run', { body }))
    const isDeployment = this.steps.some(({ Query }) => Query?.['rotate'] !== undefined)
    if ('Problem' in result)
      throw new ApiError(result.Problem.Status, indentedMessage(result.Problem.Message))
    const prediction = isDeployment ? withPlainRotations(result) : result
    const api = new SwarmApi(this.daemon)
    const readable = await readableChanges(api, prediction.Objects, this.localSources)
    return { ...prediction, [READABLE]: readable }
  }

  /** Validates the steps as if the recorded requests had been sent. `predict` checks those. */
  async #validate({ body }: CallOptions): Promise<unknown> {
    const Steps = [...this.steps, ...(body as { readonly Steps: readonly Step[] }).Steps]
    const response = this.daemon.request('POST /skein/validate', { body: { Steps } })
    const { Problems, MissingImages = [] } = await this.#ask(response)
    const shift = (items: typeof Problems): typeof Problems =>
      items
        .map((item) => ({ ...item, Step: item.Step - this.steps.length }))
        .filter(({ Step: index }) => index >= 0)
    return { Problems: shift(Problems), MissingImages: shift(MissingImages) }
  }

  async #ask<T>(response: Promise<T>): Promise<T> {
    try {
      return await response
    } catch (error) {
      if (!(error instanceof ApiError) || error.status !== 404) throw error
      throw new CommandError(
        `The daemon at ${this.host} is too old for --dry-run, so nothing was checked or changed. ` +
          'Upgrade it, or connect to a manager that runs a newer release.',
      )
    }
  }
}

/** A rotation renames, creates and removes versions. The plan shows it as one update. */
function withPlainRotations(prediction: PredictionJson): PredictionJson {
  const rotations = prediction.Objects.flatMap(({ Kind, Name: retired, Fields }) => {
    const Name = Fields.find(({ Field }) => Field === 'Name')?.Before
    if (typeof Name !== 'string' || !retired.startsWith(`${Name}.v`)) return []
    const change = { Field: 'Data', ...NEW_CONTENT }
    return { Action: 'update', Kind, Name, Fields: [change] } as const
  })
  const others = prediction.Objects.filter(({ Kind, Name }) => {
    const names = new Set([Name, Name.replace(/\.v\d+$/, '')])
    return !rotations.some((rotation) => rotation.Kind === Kind && names.has(rotation.Name))
  })
  return { ...prediction, Objects: [...rotations, ...others] }
}
