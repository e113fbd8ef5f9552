require "socket"

greeting = "Hello from Ruby, job #{ENV["SLIPWAY_JOB"]}\n"
Socket.tcp_server_loop("0.0.0.0", ENV.fetch("PORT")) do |client|
  Thread.new do
    client.write "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n#{greeting}" if client.gets("\r\n\r\n")
  ensure
    client.close
  end
end
