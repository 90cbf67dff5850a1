/**
 * The TypeDoc settings for the TypeScript reference. `typescript-reference.ts` supplies the entry points.
 *
 * TypeDoc also validates the public types, and fails if one of them refers to a type that no entry point exports. To fix that,
 * export the type or mark the member that uses it as `@internal`. The two lists below are only for types that an app never needs
 * to import.
 */
import { Converter, ReflectionKind, TypeScript as ts } from 'typedoc';

/**
 * Types that public types are built from, but that no entry point exports. They still appear in the reference, and TypeDoc still
 * validates the types that they refer to.
 */
const PARTS = [
  // Base types of exported interfaces and classes.
  `ChatStore ClassedError DefinedOptions DurableObject EnqueueMiddleware InputOptions ObjectLocation ScheduleTimes TargetOptions
   TimerStub TypeParsers`,
  // Constants that union types are derived from.
  `DELIVERIES FAILURE_CLASSES JOB_STATES LEVELS NOT_FOR_SCHEDULES PRIORITIES SCOPES UNITS`,
  // Type aliases that an app never has to import, because the compiler resolves them or inlines them into the app's .d.ts files.
  `AlreadyOpen Answer AnyValue ApiErrorDetails Awaitable ChildReply ChildResult ClaimRequest DataArgs Definition Details
   EnqueueResult ErrorCodes Found HasOpaque IfFind Implementation Instead IsAny Isolation JobFor JobSetting LibraryTypes
   ListOfJobsOrTypeWithPayload LoopResult Method NamesOne NoFind NotApplied NoTimeout NotStorable NullAsUndefined OnlyLists Opaque PayloadOf
   PayloadOutput Report RequestFor Resolvable ResultOf RunAs RunSql RunWith Send Status StepResult ToolInput
   Differs SchemaFor UnlessParsed UndoneResult Untyped ValueKind Variables`,
  // The same for the types of database libraries, and of lists of queries.
  `Any AppQuery CallbackFirstTypes DrizzleQuery DrizzleTypes EntryResult FirstOf KnexTypes KyselyTypes MikroOrmTypes NeonQuery NoPromise
   OpenDrizzle OpenKysely OpenPostgres OpenPrisma PgTypes PostgresTypes Prisma7Types Prisma8Types Queryable SequelizeTypes TypeOrmTypes`,
].flatMap((names) => names.split(/\s+/));

/**
 * The definitions behind the HTTP API's types and error codes. TypeDoc skips them, because they have their own reference pages.
 */
const DOCUMENTED_ELSEWHERE = [
  'CallInput',
  'CALLS',
  'PUBLIC_CALLS',
  'Contract',
  'leasedJob',
  'logChanges',
  'claimHistory',
  'overview',
  'PROBLEMS',
  'ResponseBody',
];

function prune({ converter }) {
  const remove = (project, isUnwanted) => {
    for (const one of project.getReflectionsByKind(ReflectionKind.All).filter(isUnwanted))
      project.removeReflection(one);
  };
  const shouldIgnore = converter.shouldIgnore.bind(converter);
  // Once the exports are converted, let the missing-exports plugin add only the types in `PARTS`. Otherwise it would add every
  // unexported type, and validation could never fail.
  let areExportsDone = false;
  converter.on(Converter.EVENT_RESOLVE_BEGIN, () => (areExportsDone = true), Infinity);
  const isMissing = ({ name, declarations = [] }) =>
    areExportsDone && declarations.some(isTopLevel) && !PARTS.includes(name);
  // Members that begin with `~` are private to the package.
  converter.shouldIgnore = (symbol, ...rest) =>
    symbol.name.startsWith('~') || isMissing(symbol) || shouldIgnore(symbol, ...rest);
  // The type of `jobs` on every host extends the same interface. Remove the inherited members, so that each host's page links to
  // that interface instead of repeating it.
  converter.on(
    Converter.EVENT_RESOLVE_END,
    ({ project }) =>
      remove(
        project,
        (one) =>
          one.kindOf(ReflectionKind.SomeMember) &&
          /^(?:\w*Jobs|JobsApi|LeaseholdOptions)\./.test(one.inheritedFrom?.name ?? '') &&
          one.parent.name !== 'Jobs',
      ),
    1,
  );
}

function isTopLevel(node) {
  return ts.isVariableDeclaration(node) || (node.parent && ts.isSourceFile(node.parent));
}

export default {
  name: 'TypeScript reference',
  plugin: ['typedoc-plugin-markdown', 'typedoc-plugin-missing-exports', prune],
  router: 'module',
  readme: 'none',
  // The platforms' global types conflict with each other, so `npm run check` type-checks each platform separately instead.
  skipErrorChecking: true,
  excludeExternals: true,
  disableSources: true,
  placeInternalsInOwningModule: true,
  flattenOutputFiles: true,
  validation: { notExported: true },
  intentionallyNotExported: DOCUMENTED_ELSEWHERE,
  treatValidationWarningsAsErrors: true,
  logLevel: 'Warn',
  classPropertiesFormat: 'table',
  typeAliasPropertiesFormat: 'table',
  typeDeclarationFormat: 'table',
  useHTMLAnchors: true,
  groupOrder: ['Functions', 'Classes', 'Variables', 'Interfaces', '*'],
  hidePageHeader: true,
  hideBreadcrumbs: true,
  useCodeBlocks: true,
  expandParameters: true,
  expandObjects: true,
  sanitizeComments: true,
  indexFormat: 'table',
  parametersFormat: 'table',
  tableColumnSettings: { hideInherited: true, hideModifiers: true, hideOverrides: true },
};
