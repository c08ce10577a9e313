openapi: 3.1.0
info:
  title: raft-kv data API
  version: "1"
  description: Reads and writes keys, reads indexes and manages queues through the admin server of any node.
  license: { name: MIT, identifier: MIT }
servers:
  - url: "{scheme}://{address}"
    variables:
      scheme:
        default: http
        enum: [http, https]
        description: https if the node has a secret or admin.tls.
      address: { default: "127.0.0.1:4480" }
security:
  - token: []
paths:
  /v1/command:
    post:
      operationId: command
      summary: Atomically update one key
      parameters:
        - name: Idempotency-Key
          in: header
          description: >-
            A retry with the same value, key and argument returns the first result without being
            applied again. A different argument fails with INVALID_ID.
          schema: { type: string, minLength: 1, maxLength: 255 }
          example: order-17
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/Call" }
            example:
              { keyspace: store, key: [visits, home], argument: { type: increment, amount: 1 } }
      responses:
        "200":
          description: The command's result, once it is committed.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Value" }
              example: 1
        default: { $ref: "#/components/responses/Failure" }
  /v1/query:
    post:
      operationId: query
      summary: Run a linearizable query on one key
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/Call" }
            example: { keyspace: store, key: [visits, home], argument: get }
      responses:
        "200":
          description: The query's result, or `{"$undefined":true}` if the key does not exist.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Value" }
              example: 1
        default: { $ref: "#/components/responses/Failure" }
  /v1/get:
    post:
      operationId: get
      summary: Read a stored value without calling the keyspace's module
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [keyspace, key]
              additionalProperties: false
              properties:
                keyspace: { type: string }
                key: { $ref: "#/components/schemas/Key" }
            example: { keyspace: store, key: [visits, home] }
      responses:
        "200":
          description: For a missing key, `found` is false and `value` is null.
          content:
            application/json:
              schema:
                type: object
                required: [found, value, size, shard]
                properties:
                  found: { type: boolean }
                  value: { $ref: "#/components/schemas/Value" }
                  size: { type: number, description: The size that the module reported. }
                  shard: { type: string }
              example: { found: true, value: 1, size: 1, shard: store_0 }
        default: { $ref: "#/components/responses/Failure" }
  /v1/keys:
    get:
      operationId: listKeys
      summary: List one page of keys, in hash order
      parameters:
        - { name: keyspace, in: query, required: true, schema: { type: string }, example: store }
        - { name: from, in: query, schema: { $ref: "#/components/schemas/Cursor" }, example: 0 }
        - { name: limit, in: query, schema: { $ref: "#/components/schemas/Limit" }, example: 1000 }
      responses:
        "200": { $ref: "#/components/responses/Keys" }
        default: { $ref: "#/components/responses/Failure" }
    post:
      operationId: listKeysByPost
      summary: List one page of keys, with the arguments in the body
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [keyspace]
              additionalProperties: false
              properties:
                keyspace: { type: string }
                from: { $ref: "#/components/schemas/Cursor" }
                limit: { $ref: "#/components/schemas/Limit" }
            example: { keyspace: store, from: 0, limit: 1000 }
      responses:
        "200": { $ref: "#/components/responses/Keys" }
        default: { $ref: "#/components/responses/Failure" }
  /v1/watch:
    get:
      operationId: watch
      summary: Stream changes as server-sent events
      parameters:
        - { name: keyspace, in: query, required: true, schema: { type: string }, example: store }
        - name: keys
          in: query
          description: A JSON array of the keys to watch. The default is all keys.
          schema: { type: string }
          example: '[["visits","home"]]'
        - name: present
          in: query
          description: Whether to send the existing values first.
          schema: { type: boolean, default: false }
          example: true
        - name: from
          in: query
          description: Resumes after the event with this ID.
          schema: { type: string }
        - name: Last-Event-ID
          in: header
          description: Overrides `from`.
          schema: { type: string }
      responses:
        "200":
          description: >-
            Each `change` event has an ID and JSON data with `key`, `before`, `after` and `isPresent`.
            An `error` event has `code` and `message`, and ends the stream.
          content:
            text/event-stream:
              schema: { type: string }
              example: |+
                id: TOKEN
                event: change
                data: {"key":["visits","home"],"before":{"$undefined":true},"after":1,"isPresent":true}

        default: { $ref: "#/components/responses/Failure" }
  /v1/index/list:
    post:
      operationId: listIndex
      summary: Read one page of a declared index
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [keyspace, index]
              additionalProperties: false
              properties:
                keyspace: { type: string }
                index: { type: string }
                prefix: { $ref: "#/components/schemas/Terms" }
                start: { $ref: "#/components/schemas/Terms" }
                end: { $ref: "#/components/schemas/Terms" }
                reverse: { type: boolean, default: false }
                limit: { type: integer, minimum: 1, maximum: 1000, default: 100 }
                cursor: { type: string }
                query: { $ref: "#/components/schemas/Value" }
            example: { keyspace: store, index: owner, prefix: [acme, ada], query: get }
      responses:
        "200":
          description: The entries. Each has a value if the request has a query.
          content:
            application/json:
              schema:
                type: object
                required: [entries, cursor]
                properties:
                  entries:
                    type: array
                    items:
                      type: object
                      required: [key]
                      properties:
                        key: { $ref: "#/components/schemas/Key" }
                        value: { $ref: "#/components/schemas/Value" }
                  cursor: { type: [string, "null"] }
              example: { entries: [], cursor: null }
        default: { $ref: "#/components/responses/Failure" }
  /v1/index/count:
    post:
      operationId: countIndex
      summary: Count the entries of a declared index
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [keyspace, index]
              additionalProperties: false
              properties:
                keyspace: { type: string }
                index: { type: string }
                prefix: { $ref: "#/components/schemas/Terms" }
                start: { $ref: "#/components/schemas/Terms" }
                end: { $ref: "#/components/schemas/Terms" }
            example: { keyspace: store, index: owner, prefix: [acme] }
      responses:
        "200":
          description: The number of keys.
          content:
            application/json:
              schema:
                type: object
                required: [count]
                properties: { count: { type: integer } }
              example: { count: 0 }
        default: { $ref: "#/components/responses/Failure" }
  /v1/index/status:
    post:
      operationId: indexStatus
      summary: Describe a declared index
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [keyspace, index]
              additionalProperties: false
              properties:
                keyspace: { type: string }
                index: { type: string }
            example: { keyspace: store, index: owner }
      responses:
        "200":
          description: Its definition, the progress of its build, and the keys that it omits.
          content:
            application/json:
              schema:
                type: object
                required: [keyspace, name, fields, unique, progress, isReady, invalid, invalidKeys]
                properties:
                  keyspace: { type: string }
                  name: { type: string }
                  fields: { type: array, items: { type: string } }
                  unique: { type: boolean }
                  progress: { type: number, minimum: 0, maximum: 1 }
                  isReady: { type: boolean }
                  invalid: { type: integer }
                  invalidKeys: { type: array, items: { $ref: "#/components/schemas/Key" } }
              example:
                {
                  keyspace: store,
                  name: owner,
                  fields: [tenant, owner],
                  unique: false,
                  progress: 1,
                  isReady: true,
                  invalid: 0,
                  invalidKeys: [],
                }
        default: { $ref: "#/components/responses/Failure" }
  /v1/queue/jobs:
    post:
      operationId: listJobs
      summary: List one page of a queue's jobs in one state
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [keyspace]
              additionalProperties: false
              properties:
                keyspace: { type: string }
                state: { $ref: "#/components/schemas/JobState" }
                limit: { type: integer, minimum: 1, maximum: 1000, default: 100 }
                cursor: { type: string, description: The previous page's `cursor`. }
            example: { keyspace: mail, state: dead, limit: 1 }
      responses:
        "200":
          description: The default state is dead. `cursor` is null on the last page.
          content:
            application/json:
              schema:
                type: object
                required: [jobs, cursor]
                properties:
                  jobs: { type: array, items: { $ref: "#/components/schemas/Job" } }
                  cursor: { type: [string, "null"] }
              example:
                jobs:
                  - id: job-0
                    state: dead
                    attempts: 1
                    priority: 0
                    addedAt: "2027-01-04T09:00:00.000Z"
                    startedAt: "2027-01-04T09:00:01.000Z"
                    finishedAt: "2027-01-04T09:00:02.000Z"
                    error: "Error: no such mailbox"
                    stack: "Error: no such mailbox\n    at send (mail.js:7:9)"
                    data: { to: ada }
                cursor: CURSOR
        default: { $ref: "#/components/responses/Failure" }
  /v1/queue/job:
    post:
      operationId: getJob
      summary: Look a job up by its id
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/JobReference" }
            example: { keyspace: mail, id: job-0 }
      responses:
        "200":
          description: The job, or null if it does not exist.
          content:
            application/json:
              schema:
                oneOf: [{ $ref: "#/components/schemas/Job" }, { type: "null" }]
              example:
                id: job-0
                state: dead
                attempts: 1
                priority: 0
                addedAt: "2027-01-04T09:00:00.000Z"
                startedAt: "2027-01-04T09:00:01.000Z"
                finishedAt: "2027-01-04T09:00:02.000Z"
                error: "Error: no such mailbox"
                stack: "Error: no such mailbox\n    at send (mail.js:7:9)"
                data: { to: ada }
        default: { $ref: "#/components/responses/Failure" }
  /v1/queue/retry:
    post:
      operationId: retryJob
      summary: Requeue a dead job
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/JobEdit" }
            example: { keyspace: mail, id: job-0 }
      responses:
        "200":
          description: The count is 0 if no dead job has this id.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/JobsChanged" }
              example: { changed: 1 }
        default: { $ref: "#/components/responses/Failure" }
  /v1/queue/remove:
    post:
      operationId: removeJob
      summary: Remove a job that is not active
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/JobEdit" }
            example: { keyspace: mail, id: job-1 }
      responses:
        "200":
          description: The count is 0 if the job is active or does not exist.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/JobsChanged" }
              example: { changed: 1 }
        default: { $ref: "#/components/responses/Failure" }
  /v1/queue/retry-dead:
    post:
      operationId: retryDeadJobs
      summary: Requeue all dead jobs
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/QueueReference" }
            example: { keyspace: mail }
      responses:
        "200":
          description: The number of requeued jobs.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/JobsChanged" }
              example: { changed: 1 }
        default: { $ref: "#/components/responses/Failure" }
  /v1/queue/remove-dead:
    post:
      operationId: removeDeadJobs
      summary: Remove all dead jobs
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/QueueReference" }
            example: { keyspace: mail }
      responses:
        "200":
          description: The number of removed jobs.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/JobsChanged" }
              example: { changed: 0 }
        default: { $ref: "#/components/responses/Failure" }
  /v1/queue/cancel:
    post:
      operationId: cancelJob
      summary: Stop a waiting, delayed or active job and make it dead
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/JobEdit" }
            example: { keyspace: mail, id: job-1 }
      responses:
        "200":
          description: The count is 0 if the job has finished or does not exist.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/JobsChanged" }
              example: { changed: 0 }
        default: { $ref: "#/components/responses/Failure" }
  /v1/queue/drain:
    post:
      operationId: drainQueue
      summary: Remove all waiting and delayed jobs
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [keyspace]
              additionalProperties: false
              properties:
                keyspace: { type: string }
                duration: { type: integer, description: Return after about this many milliseconds. }
                cursor: { type: integer, description: The `cursor` of the previous step. }
            example: { keyspace: mail }
      responses:
        "200":
          description: The number of removed jobs. The cursor is `null` once all are gone.
          content:
            application/json:
              schema:
                type: object
                required: [changed, cursor]
                properties: { changed: { type: integer }, cursor: { type: [integer, "null"] } }
              example: { changed: 2, cursor: null }
        default: { $ref: "#/components/responses/Failure" }
  /v1/queue/limit:
    post:
      operationId: limitQueue
      summary: Change the limits of all workers together
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [keyspace]
              additionalProperties: false
              properties:
                keyspace: { type: string }
                concurrency: { $ref: "#/components/schemas/Concurrency" }
                rate: { $ref: "#/components/schemas/Rate" }
            example: { keyspace: mail, concurrency: 5 }
      responses:
        "200":
          description: The queue's limits.
          content:
            application/json:
              schema:
                type: object
                properties:
                  concurrency: { $ref: "#/components/schemas/Concurrency" }
                  rate: { $ref: "#/components/schemas/Rate" }
              example: { concurrency: 5 }
        default: { $ref: "#/components/responses/Failure" }
  /v1/queue/pause:
    post:
      operationId: pauseQueue
      summary: Stop all workers from taking jobs
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/QueueReference" }
            example: { keyspace: mail }
      responses:
        "200":
          description: Active jobs still finish.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Paused" }
              example: { paused: true }
        default: { $ref: "#/components/responses/Failure" }
  /v1/queue/resume:
    post:
      operationId: resumeQueue
      summary: Resume a paused queue
      requestBody:
        required: true
        content:
          application/json:
            schema: { $ref: "#/components/schemas/QueueReference" }
            example: { keyspace: mail }
      responses:
        "200":
          description: Workers take jobs again.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Paused" }
              example: { paused: false }
        default: { $ref: "#/components/responses/Failure" }
components:
  securitySchemes:
    token:
      {
        type: http,
        scheme: bearer,
        description: The node's admin.dataToken or the secret of a role.,
      }
  schemas:
    Value:
      description: >-
        Any JSON. Other types are objects with a single property: `$bigint`, `$bytes`, `$date`,
        `$map`, `$set`, `$number`, `$undefined` or `$object`. Responses may also contain `$shown`,
        which describes a value that has no JSON form.
    Key:
      description: A string, number, boolean, `$bigint` or `$bytes`, or an array of keys.
      type: [string, number, boolean, object, array]
      items: {}
    Terms:
      description: Terms for the first fields of an index. `start` is inclusive and `end` exclusive, and both begin with the `prefix`. One alone selects only terms of its type.
      type: array
      items: { $ref: "#/components/schemas/Value" }
    Cursor: { type: integer, minimum: 0, default: 0, description: The previous page's `next`. }
    Limit:
      {
        type: integer,
        minimum: 1,
        maximum: 1000,
        default: 1000,
        description: Approximate page size.,
      }
    Call:
      type: object
      required: [keyspace, key]
      additionalProperties: false
      properties:
        keyspace: { type: string }
        key: { $ref: "#/components/schemas/Key" }
        argument: { $ref: "#/components/schemas/Value" }
    QueueReference:
      type: object
      required: [keyspace]
      additionalProperties: false
      properties:
        keyspace: { type: string, description: The queue's name. }
    JobReference:
      type: object
      required: [keyspace, id]
      additionalProperties: false
      properties:
        keyspace: { type: string, description: The queue's name. }
        id: { type: string }
    JobEdit:
      type: object
      required: [keyspace, id]
      additionalProperties: false
      properties:
        keyspace: { type: string, description: The queue's name. }
        id: { type: string }
        state:
          {
            $ref: "#/components/schemas/JobState",
            description: A job in another state is left alone.,
          }
        addedAt:
          {
            type: string,
            description: "As listed, to exclude a later job with this id. Needs `state`.",
          }
    JobState: { type: string, enum: [waiting, delayed, active, dead, completed] }
    Job:
      description: Times are in ISO 8601. Fields that do not apply to the job's state are omitted.
      type: object
      required: [id, state, attempts, data]
      properties:
        id: { type: string }
        state: { $ref: "#/components/schemas/JobState" }
        attempts: { type: integer, description: The attempts that have failed. }
        priority: { type: number }
        addedAt: { type: string }
        runAt: { type: string, description: When a delayed job is due. }
        startedAt: { type: string }
        finishedAt: { type: string }
        error: { type: string }
        stack: { type: string, description: The last failure's stack and causes. }
        data: { $ref: "#/components/schemas/Value" }
        progress: { $ref: "#/components/schemas/Value" }
        result: { $ref: "#/components/schemas/Value" }
    Concurrency: { type: [integer, "null"], minimum: 1, description: "`null` removes the limit." }
    Rate:
      description: At most `max` attempts start in `duration` milliseconds. `null` removes the limit.
      type: [object, "null"]
      required: [max, duration]
      properties: { max: { type: integer }, duration: { type: integer } }
    JobsChanged: { type: object, required: [changed], properties: { changed: { type: integer } } }
    Paused: { type: object, required: [paused], properties: { paused: { type: boolean } } }
  responses:
    Keys:
      description: One page of keys. `next` is null on the last page.
      content:
        application/json:
          schema:
            type: object
            required: [keys, next]
            properties:
              keys: { type: array, items: { $ref: "#/components/schemas/Key" } }
              next: { type: [integer, "null"] }
          example: { keys: [[visits, home]], next: null }
    Failure:
      description: >-
        400 for an invalid request or an exception in the module, 401 for wrong credentials, 403 for a
        request outside the caller's role, 404 for
        an unknown keyspace, 503 or 504 for a temporary failure, and 500 for an internal error.
      content:
        application/json:
          schema:
            type: object
            required: [error]
            properties:
              error:
                type: object
                required: [code, message, action]
                properties:
                  code: { type: string }
                  message: { type: string }
                  action: { type: string, enum: [fix, retry, reopen, report] }
                  outcome:
                    type: string
                    enum: [not applied, unknown, applied]
                    description: >-
                      If unknown, the command may have been applied. If applied, a schema refused
                      only its result.
                  keyspace: { type: string }
                  key: { description: The key on which the command or query failed. }
                  function: { type: string }
                  issues:
                    type: array
                    description: Why a schema refused the call.
                    items:
                      type: object
                      required: [message, path]
                      properties:
                        message: { type: string }
                        path: { type: array, items: { type: [string, number] } }
                  shard: { type: string }
                  group: { type: string }
                  node: { type: string }
                  budget: { type: string }
