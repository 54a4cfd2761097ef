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
