/** `raft-kv/nestjs`: a NestJS module. */
import type {
  DynamicModule,
  FactoryProvider,
  ModuleMetadata,
  OnApplicationShutdown,
} from "@nestjs/common";
import { checkOptions, invalidOption } from "../base/validation.ts";
import type {
  HookOrOptions,
  KeyRefusal,
  LeaderHook,
  Policy,
  RaftOptions,
  ValuePerKey,
} from "../index.ts";
import {
  type ServiceNode,
  type ServiceNodeOptions,
  serviceNode,
  startServiceNode,
} from "../parts/service-node.ts";

export type { ServiceNode, ServiceNodeOptions };

/** A factory that builds the node's options from other providers. */
export type RaftKvAsyncOptions = Pick<ModuleMetadata, "imports"> &
  Pick<FactoryProvider<ServiceNodeOptions>, "inject" | "useFactory">;

/** The injectable provider of the application's node. */
export class RaftKvNode implements ServiceNode, OnApplicationShutdown {
  /** This node's equivalent of `RaftFleet`. */
  readonly fleet: ServiceNode["fleet"];
  /** This node's equivalent of `RaftKV`. Pass it as the `kv` option of parts and adapters. */
  readonly kv: ServiceNode["kv"];

  /** @internal Created by `RaftKvModule`. */
  constructor({ fleet, kv }: ServiceNode) {
    this.fleet = fleet;
    this.kv = kv;
  }

  /** Closes the node. NestJS calls this after the last response. */
  async onApplicationShutdown(): Promise<void> {
    await this.fleet.close();
  }
}

/**
 * Names the provider of a keyspace opened by `RaftKvModule.forFeature`.
 *
 * @param name - The keyspace's name.
 * @returns The injection token, as in `@Inject(keyspaceToken("visits"))`.
 */
export function keyspaceToken(name: string): string {
  return `raft-kv keyspace ${name}`;
}

/**
 * Provides a {@link RaftKvNode} that starts and closes with the application.
 *
 * @example
 * ```ts
 * const imports = [RaftKvModule.forRoot({ zone: "a", options: { dataDir: "./data" } })];
 * ```
 */
// biome-ignore lint/complexity/noStaticOnlyClass: NestJS identifies modules by class.
export class RaftKvModule {
  /**
   * Provides a node to the whole application. Invalid options (`INVALID_OPTION`) and the errors of
   * `activate` fail the application's startup.
   *
   * @param options - The settings of a new node, or an existing node.
   * @returns A global module.
   */
  static forRoot(options: ServiceNodeOptions): DynamicModule {
    return RaftKvModule.forRootAsync({ useFactory: () => options });
  }

  /**
   * Like {@link forRoot}, with options that depend on other providers.
   *
   * @param options - The options factory and its dependencies.
   * @returns A global module.
   * @throws `INVALID_OPTION` if an argument is invalid.
   */
  static forRootAsync(options: RaftKvAsyncOptions): DynamicModule {
    checkOptions(options, ["imports", "inject", "useFactory"]);
    const { imports = [], inject = [], useFactory } = options;
    if (typeof useFactory !== "function") {
      throw invalidOption(
        "The option useFactory",
        useFactory,
        "a function that returns the options",
      );
    }
    const node: FactoryProvider<RaftKvNode> = {
      provide: RaftKvNode,
      inject,
      useFactory: async (...injected) => {
        const given = await useFactory(...injected);
        const opened = serviceNode(given);
        await startServiceNode(opened, given);
        return new RaftKvNode(opened);
      },
    };
    return { module: RaftKvModule, global: true, imports, providers: [node], exports: [node] };
  }

  /**
   * Opens a keyspace for the importing module. The arguments are those of `openKeyspace`.
   *
   * @param name - The keyspace's name.
   * @param module - Its command and query functions.
   * @param options - Its options. In the positional form, only its hook or `null`.
   * @param policy - In the positional form, when its shards split and merge.
   * @param raftOptions - In the positional form, the remaining options.
   * @returns A module that provides the keyspace under `keyspaceToken(name)`.
   */
  static forFeature<Value, K, Command, Ret, Query, QueryRet>(
    name: string,
    module: ValuePerKey<Value, K, Command, Ret, Query, QueryRet> & KeyRefusal<K>,
    options?: HookOrOptions<LeaderHook<Value, K, Command, Ret, Query, QueryRet>>,
    policy?: Policy,
    raftOptions?: RaftOptions,
  ): DynamicModule {
    const keyspace: FactoryProvider = {
      provide: keyspaceToken(name),
      inject: [RaftKvNode],
      useFactory: ({ kv }: RaftKvNode) =>
        kv.openKeyspace(name, module, options, policy, raftOptions),
    };
    return { module: RaftKvModule, providers: [keyspace], exports: [keyspace] };
  }
}
