# Appends lines to the ledger from Ruby. ledger.py describes the lines.

NO_JOB = -1

def now_s = Process.clock_gettime(Process::CLOCK_MONOTONIC)

def record(event, job = NO_JOB, detail = "-")
  File.write(ENV.fetch("JOBS_LEDGER"), "#{now_s} #{event} #{job} #{detail}\n", mode: "a")
end

# Counts pushes at the socket, because redis-rb also sends again by itself.
module CountsPushes
  def write(command)
    Thread.current[:pushes] += 1 if %i[lpush zadd].include?(command.first)
    super
  end
end

# The same as a middleware for redis-client, which Sidekiq uses since version 7.
module CountsPipelinedPushes
  def call_pipelined(commands, _config)
    Thread.current[:pushes] += commands.count { |name, *| %w[lpush zadd].include?(name.downcase) }
    super
  end
end

def count_pushes
  return RedisClient.register(CountsPipelinedPushes) if defined?(RedisClient)

  Redis::Client.prepend(CountsPushes)
end
