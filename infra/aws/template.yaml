# Leasehold on AWS Lambda. `sam build` bundles functions/service/lambda.ts, and `sam deploy` creates the stack.
# See docs/run/standalone-service.md for instructions.
#
# Two functions share the same bundle. The API serves requests at a function URL, and the worker finds due jobs and runs them. The
# API invokes the worker asynchronously, and EventBridge Scheduler invokes it when jobs become due. Invocations that exhaust their
# retries go to the DeadLetters queue.

AWSTemplateFormatVersion: '2010-09-09'
Transform: AWS::Serverless-2016-10-31
Description: 'Leasehold: a Postgres job queue for functions'

Parameters:
  Name:
    Type: String
    Default: leasehold
    AllowedPattern: '[a-z][a-z0-9-]{0,39}'
    Description: Name of the functions, log groups, schedules and queue. It must be unique per account and region.

  # Set exactly one of SecretArn and SsmPath to say where the secrets are stored. The template itself contains no secrets.
  SecretArn:
    Type: String
    Default: ''
    AllowedPattern: '(arn:[^:]+:secretsmanager:\S+)?'
    Description: >-
      ARN of a secret in Secrets Manager. Its value is a JSON object with DATABASE_URL and LEASEHOLD_AUTH_SECRET.
  SsmPath:
    Type: String
    Default: ''
    AllowedPattern: '(/[\w./-]*[\w.-])?'
    Description: Path in Systems Manager with one SecureString parameter for each of these names.
  SecretsKeyArn:
    Type: String
    Default: ''
    AllowedPattern: '(arn:[^:]+:kms:\S+)?'
    Description: ARN of the customer managed key that encrypts the secrets, if there is one.
  SecretsVersion:
    Type: String
    Default: '1'
    Description: Change this value after you have changed a secret. It starts new containers, which read the secrets again.

  WorkerTimeout:
    Type: Number
    Default: 900
    MinValue: 60
    MaxValue: 900
    Description: Maximum seconds per invocation. No job can run longer.
  AccountConcurrency:
    Type: Number
    Default: 10
    MinValue: 1
    Description: How many functions your account may run at a time. The dispatcher gives the workers at most 40 % of them.
  WorkerConcurrency:
    Type: Number
    Default: 0
    MinValue: 0
    Description: >-
      A hard limit for the worker function (reserved concurrency). Choose 20 more than the option maxConcurrency (100), because
      dispatchers count too. 0 means that only the limit of the account applies.
  MemoryMegabytes:
    Type: Number
    Default: 512
    MinValue: 128
    MaxValue: 10240
    Description: Memory of each function. More memory also gives more processor time.

  SafetySweep:
    Type: String
    Default: rate(1 minute)
    AllowedPattern: '(rate|cron)\(.+\)'
    Description: >-
      How often the worker drains the queues even without a wake-up. Each time keeps the database awake for some minutes, so
      choose rate(1 hour) to let an idle database sleep.
  SafetySweepState:
    Type: String
    Default: ENABLED
    AllowedValues: [ENABLED, DISABLED]
    Description: With DISABLED, jobs whose wake-up got lost wait until another job wakes the worker.

  WebhookHosts:
    Type: String
    Default: ''
    Description: The only hosts that the job http.request calls, separated by spaces. It also needs the secret WEBHOOK_SECRETS.

  OldestDueAlarmSeconds:
    Type: Number
    Default: 900
    MinValue: 60
    Description: The alarm starts when a job has been due for longer than this.
  AlarmTopicArn:
    Type: String
    Default: ''
    AllowedPattern: '(arn:[^:]+:sns:\S+)?'
    Description: ARN of the SNS topic that receives the alarms. Empty shows them only in CloudWatch.
  LogRetentionDays:
    Type: Number
    Default: 30
    AllowedValues: [1, 3, 5, 7, 14, 30, 60, 90, 180, 365]
    Description: Logs are deleted after this many days.

Rules:
  OneStoreOfSecrets:
    Assertions:
      - Assert: !Or
          - !And [!Equals [!Ref SecretArn, ''], !Not [!Equals [!Ref SsmPath, '']]]
          - !And [!Equals [!Ref SsmPath, ''], !Not [!Equals [!Ref SecretArn, '']]]
        AssertDescription: Set either SecretArn or SsmPath, not both.

Conditions:
  HasSecretArn: !Not [!Equals [!Ref SecretArn, '']]
  HasSecretsKey: !Not [!Equals [!Ref SecretsKeyArn, '']]
  HasWorkerConcurrency: !Not [!Equals [!Ref WorkerConcurrency, 0]]
  HasAlarmTopic: !Not [!Equals [!Ref AlarmTopicArn, '']]

Globals:
  Function:
    Runtime: nodejs24.x # `sam build` 1.170 rejects nodejs26.x
    Architectures: [arm64]
    CodeUri: ../../dist/service/ # written by `npm run service`
    MemorySize: !Ref MemoryMegabytes
    Timeout: !Ref WorkerTimeout # the API needs this timeout too, because POST /v1/work runs jobs in the API function
    Environment:
      Variables:
        LEASEHOLD_SECRETS:
          !If [HasSecretArn, !Sub 'secretsmanager:${SecretArn}', !Sub 'ssm:${SsmPath}']
        SECRETS_VERSION: !Ref SecretsVersion
        LEASEHOLD_WORKER_FUNCTION: !Sub '${Name}-worker'
        LEASEHOLD_ACCOUNT_CONCURRENCY: !Ref AccountConcurrency
        LEASEHOLD_RECURSIVE_LOOP: Allow # must match the worker's RecursiveLoop setting
        WAKE_ROLE_ARN: !GetAtt SchedulerRole.Arn
        WEBHOOK_HOSTS: !Ref WebhookHosts

Resources:
  # ---- the API -----------------------------------------------------------------------------------------------------

  ApiFunction:
    Type: AWS::Serverless::Function
    Metadata:
      BuildMethod: esbuild
      BuildProperties:
        EntryPoints: [functions/service/lambda.ts]
        # Use CommonJS, because one dependency calls require() on a Node built-in, which fails in an ESM bundle.
        Format: cjs
        Target: node24
        OutExtension: [.js=.cjs]
        MainFields: module,main
        # No source map, because SAM would make Node load it, which adds about 110 ms to each cold start.
        Minify: true
    Properties:
      FunctionName: !Sub '${Name}-api'
      Description: Answers the HTTP API of Leasehold
      Handler: lambda.stream
      Role: !GetAtt ApiRole.Arn
      LoggingConfig:
        LogGroup: !Ref ApiLogs

  ApiUrl:
    Type: AWS::Lambda::Url
    Properties:
      TargetFunctionArn: !GetAtt ApiFunction.Arn
      AuthType: NONE # the API authenticates requests itself, except for the health check and the API description
      InvokeMode: RESPONSE_STREAM

  # Since October 2025, a public function URL requires both of the following permissions.
  ApiUrlPermission:
    Type: AWS::Lambda::Permission
    Properties:
      FunctionName: !GetAtt ApiFunction.Arn
      Action: lambda:InvokeFunctionUrl
      Principal: '*'
      FunctionUrlAuthType: NONE
  ApiInvokePermission:
    Type: AWS::Lambda::Permission
    Properties:
      FunctionName: !GetAtt ApiFunction.Arn
      Action: lambda:InvokeFunction
      Principal: '*'
      InvokedViaFunctionUrl: true

  ApiRole:
    Type: AWS::IAM::Role
    Properties:
      Description: Permissions of the Leasehold API
      AssumeRolePolicyDocument:
        Version: '2012-10-17'
        Statement:
          - Effect: Allow
            Principal: { Service: lambda.amazonaws.com }
            Action: sts:AssumeRole
      ManagedPolicyArns: [!Ref SharedPolicy]
      Policies:
        - PolicyName: logs
          PolicyDocument:
            Version: '2012-10-17'
            Statement:
              - Effect: Allow
                Action: [logs:CreateLogStream, logs:PutLogEvents]
                Resource: !GetAtt ApiLogs.Arn

  ApiLogs:
    Type: AWS::Logs::LogGroup
    Properties:
      LogGroupName: !Sub '/aws/lambda/${Name}-api'
      RetentionInDays: !Ref LogRetentionDays

  # ---- the worker --------------------------------------------------------------------------------------------------

  WorkerFunction:
    Type: AWS::Serverless::Function
    Metadata:
      BuildMethod: esbuild
      BuildProperties:
        EntryPoints: [functions/service/lambda.ts]
        # Use CommonJS, because one dependency calls require() on a Node built-in, which fails in an ESM bundle.
        Format: cjs
        Target: node24
        OutExtension: [.js=.cjs]
        MainFields: module,main
        Minify: true
    Properties:
      FunctionName: !Sub '${Name}-worker'
      Description: Finds due jobs of Leasehold and runs them
      Handler: lambda.work
      Role: !GetAtt WorkerRole.Arn
      RecursiveLoop: Allow # dispatchers and workers invoke each other for as long as there are jobs
      ReservedConcurrentExecutions:
        !If [HasWorkerConcurrency, !Ref WorkerConcurrency, !Ref AWS::NoValue]
      LoggingConfig:
        LogGroup: !Ref WorkerLogs

  # Lambda retries a failed invocation twice, waiting one minute and then two. After that, it goes to the DeadLetters queue.
  WorkerRetries:
    Type: AWS::Lambda::EventInvokeConfig
    Properties:
      FunctionName: !Ref WorkerFunction
      Qualifier: $LATEST
      MaximumRetryAttempts: 2
      MaximumEventAgeInSeconds: 3600
      DestinationConfig:
        OnFailure:
          Destination: !GetAtt DeadLetters.Arn

  WorkerRole:
    Type: AWS::IAM::Role
    Properties:
      Description: Permissions of the Leasehold worker
      AssumeRolePolicyDocument:
        Version: '2012-10-17'
        Statement:
          - Effect: Allow
            Principal: { Service: lambda.amazonaws.com }
            Action: sts:AssumeRole
      ManagedPolicyArns: [!Ref SharedPolicy]
      Policies:
        - PolicyName: logs
          PolicyDocument:
            Version: '2012-10-17'
            Statement:
              - Effect: Allow
                Action: [logs:CreateLogStream, logs:PutLogEvents]
                Resource: !GetAtt WorkerLogs.Arn
        - PolicyName: dead-letters
          PolicyDocument:
            Version: '2012-10-17'
            Statement:
              - Effect: Allow
                Action: sqs:SendMessage
                Resource: !GetAtt DeadLetters.Arn

  WorkerLogs:
    Type: AWS::Logs::LogGroup
    Properties:
      LogGroupName: !Sub '/aws/lambda/${Name}-worker'
      RetentionInDays: !Ref LogRetentionDays

  # ---- permissions of both functions -------------------------------------------------------------------------------

  SharedPolicy:
    Type: AWS::IAM::ManagedPolicy
    Properties:
      Description: Read the secrets of Leasehold, start its worker, and schedule its wake-ups
      PolicyDocument:
        Version: '2012-10-17'
        Statement:
          - Fn::If:
              - HasSecretArn
              - Effect: Allow
                Action: secretsmanager:GetSecretValue
                Resource: !Ref SecretArn
              - Effect: Allow
                Action: ssm:GetParametersByPath
                Resource:
                  - !Sub 'arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter${SsmPath}'
                  - !Sub 'arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter${SsmPath}/*'
          - Fn::If:
              - HasSecretsKey
              - Effect: Allow
                Action: kms:Decrypt
                Resource: !Ref SecretsKeyArn
              - !Ref AWS::NoValue
          - Effect: Allow
            Action: lambda:InvokeFunction
            Resource: !Sub 'arn:${AWS::Partition}:lambda:${AWS::Region}:${AWS::AccountId}:function:${Name}-worker'
          - Effect: Allow
            Action: scheduler:CreateSchedule
            Resource: !Sub 'arn:${AWS::Partition}:scheduler:${AWS::Region}:${AWS::AccountId}:schedule/${Schedules}/wake-*'
          - Effect: Allow
            Action: iam:PassRole
            Resource: !GetAtt SchedulerRole.Arn
            Condition:
              StringEquals: { iam:PassedToService: scheduler.amazonaws.com }

  # ---- wake-ups ----------------------------------------------------------------------------------------------------

  # The functions create one-time schedules in this group. Each schedule is named after its due time, and is deleted once it
  # fires.
  Schedules:
    Type: AWS::Scheduler::ScheduleGroup
    Properties:
      Name: !Ref Name # functions/service/lambda-options.ts relies on this name

  SafetySweepSchedule:
    Type: AWS::Scheduler::Schedule
    Properties:
      Name: safety-sweep
      GroupName: !Ref Schedules
      Description: Checks for due jobs even if no wake-up came
      State: !Ref SafetySweepState
      ScheduleExpression: !Ref SafetySweep
      FlexibleTimeWindow: { Mode: 'OFF' }
      Target:
        Arn: !GetAtt WorkerFunction.Arn
        RoleArn: !GetAtt SchedulerRole.Arn
        Input: '{"leasehold":"tick"}'
        DeadLetterConfig: { Arn: !GetAtt DeadLetters.Arn }
        RetryPolicy: { MaximumEventAgeInSeconds: 3600, MaximumRetryAttempts: 8 }

  SchedulerRole:
    Type: AWS::IAM::Role
    Properties:
      Description: Lets EventBridge Scheduler start the Leasehold worker
      AssumeRolePolicyDocument:
        Version: '2012-10-17'
        Statement:
          - Effect: Allow
            Principal: { Service: scheduler.amazonaws.com }
            Action: sts:AssumeRole
            Condition:
              StringEquals:
                aws:SourceAccount: !Ref AWS::AccountId
                aws:SourceArn: !GetAtt Schedules.Arn
      Policies:
        - PolicyName: wake
          PolicyDocument:
            Version: '2012-10-17'
            Statement:
              - Effect: Allow
                Action: lambda:InvokeFunction
                Resource: !Sub 'arn:${AWS::Partition}:lambda:${AWS::Region}:${AWS::AccountId}:function:${Name}-worker'
              - Effect: Allow
                Action: sqs:SendMessage
                Resource: !GetAtt DeadLetters.Arn

  # Collects wake-ups that couldn't be delivered or exhausted their retries. No jobs are lost, because the next dispatcher run
  # finds them.
  DeadLetters:
    Type: AWS::SQS::Queue
    Properties:
      QueueName: !Sub '${Name}-dead-letters' # functions/service/lambda-options.ts relies on this name
      MessageRetentionPeriod: 1209600
      SqsManagedSseEnabled: true

  # ---- alarms ------------------------------------------------------------------------------------------------------

  OldestDueMetric:
    Type: AWS::Logs::MetricFilter
    Properties:
      LogGroupName: !Ref WorkerLogs
      FilterPattern: '{ $.event = "dispatching" }'
      MetricTransformations:
        - MetricNamespace: !Sub 'Leasehold/${Name}'
          MetricName: OldestDueSeconds
          MetricValue: $.oldest_due_seconds
          Unit: Seconds

  OldestDueAlarm:
    Type: AWS::CloudWatch::Alarm
    Properties:
      AlarmDescription: A job has been due for too long. Check the errors and the concurrency of the worker.
      Namespace: !Sub 'Leasehold/${Name}'
      MetricName: OldestDueSeconds
      Statistic: Maximum
      Period: 300
      EvaluationPeriods: 1
      ComparisonOperator: GreaterThanThreshold
      Threshold: !Ref OldestDueAlarmSeconds
      TreatMissingData: notBreaching # the metric has no data when no jobs are due
      AlarmActions: !If [HasAlarmTopic, [!Ref AlarmTopicArn], !Ref AWS::NoValue]

  DeadJobsMetric:
    Type: AWS::Logs::MetricFilter
    Properties:
      LogGroupName: !Ref WorkerLogs
      FilterPattern: '{ $.event = "job_dead" || $.event = "events_quarantined" }'
      MetricTransformations:
        - MetricNamespace: !Sub 'Leasehold/${Name}'
          MetricName: DeadJobs
          MetricValue: '1'
          Unit: Count

  DeadJobsAlarm:
    Type: AWS::CloudWatch::Alarm
    Properties:
      AlarmDescription: Jobs are dead, or outbox events are quarantined. The dashboard lists them.
      Namespace: !Sub 'Leasehold/${Name}'
      MetricName: DeadJobs
      Statistic: Sum
      Period: 300
      EvaluationPeriods: 1
      ComparisonOperator: GreaterThanThreshold
      Threshold: 0
      TreatMissingData: notBreaching
      AlarmActions: !If [HasAlarmTopic, [!Ref AlarmTopicArn], !Ref AWS::NoValue]

  LostWakeUpsAlarm:
    Type: AWS::CloudWatch::Alarm
    Properties:
      AlarmDescription: Wake-ups failed on every try. The messages in the DeadLetters queue say why.
      Namespace: AWS/SQS
      MetricName: ApproximateNumberOfMessagesVisible
      Dimensions:
        - { Name: QueueName, Value: !GetAtt DeadLetters.QueueName }
      Statistic: Maximum
      Period: 300
      EvaluationPeriods: 1
      ComparisonOperator: GreaterThanThreshold
      Threshold: 0
      TreatMissingData: notBreaching
      AlarmActions: !If [HasAlarmTopic, [!Ref AlarmTopicArn], !Ref AWS::NoValue]

Outputs:
  ApiUrl:
    Description: URL of the API
    Value: !GetAtt ApiUrl.FunctionUrl
  WorkerFunction:
    Description: Name of the worker function
    Value: !Ref WorkerFunction
  DeadLetters:
    Description: URL of the queue for failed wake-ups
    Value: !Ref DeadLetters
