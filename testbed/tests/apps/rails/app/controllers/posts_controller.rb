class PostsController < ApplicationController
  def show
    session[:seen] = true
    @post = Post.find(params[:id])
  end
end
